# Resumes a PgBouncer that has been paused for too long, so that a pause never outlives the process that requested it.
# Arguments: the admin console's socket, and the limit in seconds. Perl is the image's only language with Unix sockets.
use strict;
use warnings;
use Socket;

my ($path, $limit) = @ARGV;
my $interval = 2;
$SIG{PIPE} = 'IGNORE';

# Sends a message of PostgreSQL's protocol, and returns the rows of the response, each as one string.
sub request {
    my ($console, $type, $body) = @_;
    syswrite($console, $type . pack('N', 4 + length $body) . $body) or die;
    my @rows;
    while (read($console, my $header, 5)) {
        my ($tag, $length) = unpack 'a N', $header;
        read $console, my $data, $length - 4;
        return @rows if $tag eq 'Z';
        push @rows, join ' ', unpack 'n/(N/a)', $data if $tag eq 'D';
    }
    die;
}

sub watch {
    socket(my $console, AF_UNIX, SOCK_STREAM, 0) or die;
    connect($console, pack_sockaddr_un($path)) or die;
    # This user needs no password on the socket. A switchover pauses only a pooler that has a client of this name.
    request($console, '', pack 'N (Z*)* x', 3 << 16, qw(user pgbouncer database pgbouncer application_name pause-timer));
    my $paused = 0;
    while (1) {
        sleep $interval;
        my $is_paused = grep { $_ eq 'paused yes' } request($console, 'Q', "SHOW STATE\0");
        $paused = $is_paused ? $paused + $interval : 0;
        next if $paused <= $limit;
        print STDERR "pause-timer: paused for more than $limit s, resuming\n";
        request($console, 'Q', "RESUME\0");
        $paused = 0;
    }
}

while (1) {
    eval { watch() };
    sleep 1;
}
