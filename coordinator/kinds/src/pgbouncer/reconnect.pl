# Disconnects all clients once when the server's restriction starts or ends. Arguments: the admin console's socket, and 1 or 0.
# PgBouncer would otherwise give each client the default_transaction_read_only that it had, and new clients that of the first.
use strict;
use warnings;
use Socket;

my ($path, $is_restricted) = @ARGV;
my $mark = '/tmp/restricted';
exit 0 if !$is_restricted == !-e $mark;

socket(my $console, AF_UNIX, SOCK_STREAM, 0) or die;
connect($console, pack_sockaddr_un($path)) or die;

sub message { my ($type, $body) = @_; $type . pack('N', 4 + length $body) . $body }

# Sends messages in one write, and returns the first column of each row of their responses.
sub request {
    syswrite($console, join '', @_) or die;
    my ($pending, @rows) = scalar @_;
    while (read($console, my $header, 5)) {
        my ($tag, $length) = unpack 'a N', $header;
        read $console, my $data, $length - 4;
        return @rows if $tag eq 'Z' && !--$pending;
        push @rows, unpack 'x2 N/a', $data if $tag eq 'D';
    }
    die;
}

request(message('', pack 'N (Z*)* x', 3 << 16, qw(user pgbouncer database pgbouncer)));
for my $database (grep { $_ ne 'pgbouncer' } request(message('Q', "SHOW DATABASES\0"))) {
    $database =~ s/"/""/g;
    # KILL pauses the database until RESUME.
    request(map { message('Q', qq($_ "$database"\0)) } qw(KILL RECONNECT RESUME));
}
if ($is_restricted) { open my $file, '>', $mark or die } else { unlink $mark or die }
