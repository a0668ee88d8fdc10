<?php
// Reads the database's address and login from the environment.
foreach (['HOST', 'USER', 'PASSWORD', 'NAME'] as $part) {
    define("DB_$part", getenv("WORDPRESS_DB_$part"));
}
define('DB_CHARSET', 'utf8mb4');
// Test hosts have no route to the internet.
define('WP_HTTP_BLOCK_EXTERNAL', true);
define('DISABLE_WP_CRON', true);
$table_prefix = 'wp_';
if (($_SERVER['HTTP_X_FORWARDED_PROTO'] ?? '') === 'https') {
    $_SERVER['HTTPS'] = 'on';
}
require_once ABSPATH . 'wp-settings.php';
