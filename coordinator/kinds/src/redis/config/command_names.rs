//! The commands that a user can be granted, and those that nobody can.

/// The commands of all of Muster's images that can be granted, separated by spaces.
pub const GRANTABLE: &str = "\
    acl|cat acl|genpass acl|whoami append asking auth bgrewriteaof bgsave bitcount bitfield bitfield_ro bitop \
    bitpos blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin client|caching client|getname \
    client|getredir client|id client|info client|kill client|list client|no-evict client|reply client|setname \
    client|tracking client|trackinginfo client|unblock cluster|count-failure-reports cluster|countkeysinslot \
    cluster|getkeysinslot cluster|info cluster|keyslot cluster|links cluster|myid cluster|nodes cluster|replicas \
    cluster|shards cluster|slaves cluster|slots command|count command|docs command|getkeys command|getkeysandflags \
    command|info command|list config|resetstat copy dbsize decr decrby del discard dump echo eval eval_ro evalsha \
    evalsha_ro exec exists expire expireat expiretime fcall fcall_ro flushall flushdb function|delete \
    function|dump function|flush function|kill function|list function|load function|restore function|stats geoadd \
    geodist geohash geopos georadius georadius_ro georadiusbymember georadiusbymember_ro geosearch geosearchstore \
    get getbit getdel getex getrange getset hdel hello hexists hget hgetall hincrby hincrbyfloat hkeys hlen hmget \
    hmset hrandfield hscan hset hsetnx hstrlen hvals incr incrby incrbyfloat info keys lastsave latency|doctor \
    latency|graph latency|histogram latency|history latency|latest latency|reset lcs lindex linsert llen lmove \
    lmpop lolwut lpop lpos lpush lpushx lrange lrem lset ltrim memory|doctor memory|malloc-stats memory|purge \
    memory|stats memory|usage mget module|list monitor move mset msetnx multi object|encoding object|freq \
    object|idletime object|refcount persist pexpire pexpireat pexpiretime pfadd pfcount pfmerge ping psetex \
    psubscribe pttl publish pubsub|channels pubsub|numpat pubsub|numsub pubsub|shardchannels pubsub|shardnumsub \
    punsubscribe quit randomkey readonly readwrite rename renamenx reset restore role rpop rpoplpush rpush rpushx \
    sadd scan scard script|debug script|exists script|flush script|kill script|load sdiff sdiffstore select set \
    setbit setex setnx setrange sinter sintercard sinterstore sismember slowlog|get slowlog|len slowlog|reset \
    smembers smismember smove sort sort_ro spop spublish srandmember srem sscan ssubscribe strlen subscribe substr \
    sunion sunionstore sunsubscribe swapdb time touch ttl type unlink unsubscribe unwatch wait watch xack xadd \
    xautoclaim xclaim xdel xgroup|create xgroup|createconsumer xgroup|delconsumer xgroup|destroy xgroup|setid \
    xinfo|consumers xinfo|groups xinfo|stream xlen xpending xrange xread xreadgroup xrevrange xsetid xtrim zadd \
    zcard zcount zdiff zdiffstore zincrby zinter zintercard zinterstore zlexcount zmpop zmscore zpopmax zpopmin \
    zrandmember zrange zrangebylex zrangebyscore zrangestore zrank zrem zremrangebylex zremrangebyrank \
    zremrangebyscore zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan zscore zunion zunionstore";

/// Those that Redis 8.0 and Valkey 8 add.
pub const SINCE_7_2: &str = "client|no-touch client|setinfo cluster|myshardid waitaof";
/// Those of Redis 8.0 only.
pub const REDIS_8: &str = "hexpire hexpireat hexpiretime hgetdel hgetex hpersist hpexpire hpexpireat hpexpiretime hpttl \
                           hsetex httl vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrem vsetattr \
                           vsim";
/// Those of Valkey 8 only.
pub const VALKEY_8: &str =
    "client|capa cluster|slot-stats commandlog|get commandlog|len commandlog|reset script|show";

const FAILOVER: &str = "it would interfere with replication or failover";

/// Commands that are never granted, by the reason. Unless [`GRANTABLE`] lists them, this includes their subcommands.
const REFUSED: [(&str, &str); 5] = [
    ("config", "it would reveal or change Muster's passwords and configuration"),
    ("acl", "it would reveal or change Muster's users"),
    (
        "client|import-source client|pause client|unpause cluster failover psync replconf replicaof save shutdown \
      slaveof sync",
        FAILOVER,
    ),
    ("debug module pfdebug pfselftest", "it could crash the server or run arbitrary code in it"),
    ("migrate restore-asking", "it is reserved for moving hash slots between members"),
];

/// Whether a list of names has this one.
pub fn lists(names: &str, command: &str) -> bool {
    names.split(' ').any(|name| name == command)
}

/// Why a command is never granted, or `None` if it is not forbidden.
pub fn refusal(command: &str) -> Option<&'static str> {
    if [GRANTABLE, SINCE_7_2, VALKEY_8].iter().any(|names| lists(names, command)) {
        return None;
    }
    let parent = command.split('|').next().unwrap_or(command);
    REFUSED.iter().find(|(names, _)| lists(names, command) || lists(names, parent)).map(|(_, why)| *why)
}
