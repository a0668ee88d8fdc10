//! The rights of a user: parses `commands`, `read_only`, `keys` and `channels`, and renders them as ACL rules.

use super::command_names::{self, GRANTABLE, REDIS_8, SINCE_7_2, VALKEY_8, lists};
use crate::kind::defaults::Defaults;
use crate::kind::engine_version::Engine;
use crate::kind::settings::Fields;
use crate::redis::defaults_1;
use crate::redis::settings::Flavour;

const ENTRIES_MAX: usize = 50;
const ENTRY_LEN_MAX: usize = 200;

/// The default rules: commands that neither change the server nor inspect other clients, plus those that cluster
/// clients need.
const ORDINARY: &str = "+@all -@admin -@dangerous +info +keys +sort +role +cluster|slots +cluster|shards \
                        +cluster|nodes +cluster|info +cluster|myid +cluster|keyslot +cluster|countkeysinslot";
/// What job queues, dashboards and migration tools need in addition.
const TOOLS: &str = "+client|list +restore +sort_ro +lastsave +cluster|replicas +module|list";
/// Scripts and functions are shared by all users, so a restricted user must not replace or end them.
const RESTRICTED: &str = "-function|load -function|delete -function|flush -function|restore -function|kill \
                          -script|flush -script|kill -client|list";
const READ_ONLY: &str = "-@write -publish -spublish +sort_ro";

/// How a user differs from an ordinary one.
#[derive(Debug, Clone, Default)]
pub struct Rights {
    commands: Vec<String>,
    read_only: bool,
    /// Patterns; absent = all.
    keys: Option<Vec<String>>,
    channels: Option<Vec<String>>,
}

impl Rights {
    /// Reads the fields of one entry of `users`.
    pub fn read(user: &mut Fields<'_>, flavour: Flavour, engine: &Engine) -> Self {
        let help = "use a list of commands, for example [flushdb, \"client|kill\"]";
        let commands = entries(user, "commands", help, |written| command(written, flavour, engine));
        Self {
            commands: commands.unwrap_or_default(),
            read_only: user.get("read_only", "write true or false").unwrap_or(false),
            keys: entries(user, "keys", "use a list of key patterns, for example [\"cache:*\"]", pattern),
            channels: entries(
                user,
                "channels",
                "use a list of channel patterns, for example [\"news.*\"]",
                pattern,
            ),
        }
    }

    /// Whether the user may do less than an ordinary one.
    pub fn is_restricted(&self) -> bool {
        self.read_only || self.keys.is_some() || self.channels.is_some()
    }

    /// A write command that only the other user is granted.
    pub fn missing_write<'a>(&self, other: &'a Self) -> Option<&'a String> {
        other
            .commands
            .iter()
            .find(|it| lists("flushdb flushall swapdb restore", it) && !self.commands.contains(it))
    }

    /// The ACL rules. Later ones override earlier ones.
    pub fn rules(&self, defaults: Defaults) -> String {
        let mut rules = patterns('~', self.keys.as_deref());
        rules.extend(self.channels.is_some().then(|| "resetchannels".to_owned()));
        rules.extend(patterns('&', self.channels.as_deref()));
        let sets = [
            (true, ORDINARY),
            (!defaults_1::lacks_tool_commands(defaults), TOOLS),
            (self.is_restricted(), RESTRICTED),
            (self.read_only, READ_ONLY),
        ];
        rules.extend(sets.into_iter().filter(|(applies, _)| *applies).map(|(_, set)| set.to_owned()));
        rules.extend(self.commands.iter().map(|command| format!("+{command}")));
        rules.join(" ")
    }
}

/// The server rejects a pattern that follows `*`.
fn patterns(sign: char, listed: Option<&[String]>) -> Vec<String> {
    match listed.filter(|listed| !listed.iter().any(|pattern| pattern == "*")) {
        Some(listed) => listed.iter().map(|pattern| format!("{sign}{pattern}")).collect(),
        None => vec![format!("{sign}*")],
    }
}

/// Reads a list of strings, validating and normalizing each with `check`.
fn entries(
    user: &mut Fields<'_>,
    key: &'static str,
    help: &str,
    check: impl Fn(&str) -> Result<String, (String, String)>,
) -> Option<Vec<String>> {
    let written: Vec<String> = user.get(key, help)?;
    if written.len() > ENTRIES_MAX {
        user.problem(key, format!("more than {ENTRIES_MAX} elements"), help);
        return None;
    }
    let mut accepted = Vec::new();
    for (index, entry) in written.iter().enumerate() {
        match check(entry) {
            Ok(entry) => accepted.push(entry),
            Err((message, help)) => user.problem(&format!("{key}.{index}"), message, help),
        }
    }
    Some(accepted)
}

/// Validates a pattern. It must be one token both in the ACL file and as input to `redis-cli`, and must not reference a
/// secret.
fn pattern(written: &str) -> Result<String, (String, String)> {
    let allowed = |c: char| c.is_ascii_graphic() && !"\"'\\()".contains(c);
    if (1..=ENTRY_LEN_MAX).contains(&written.len()) && written.chars().all(allowed) && !written.contains("${")
    {
        return Ok(written.to_owned());
    }
    let help = format!(
        "use 1 to {ENTRY_LEN_MAX} printable ASCII characters without spaces, quotes, backslashes, parentheses or `${{`; \
         `?` matches any character"
    );
    Err(("invalid pattern".to_owned(), help))
}

/// The command as an ACL rule names it: `CLIENT KILL` becomes `client|kill`.
fn command(written: &str, flavour: Flavour, engine: &Engine) -> Result<String, (String, String)> {
    let name = written.to_ascii_lowercase().replace(' ', "|");
    let is_word = |word: &str| {
        let allowed = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
        word.starts_with(|c: char| c.is_ascii_alphabetic()) && word.chars().all(allowed)
    };
    if name.len() > ENTRY_LEN_MAX || name.split('|').count() > 2 || !name.split('|').all(is_word) {
        let help = "name one command or subcommand, such as flushdb or \"client|kill\"; categories and ACL rules are not \
                    supported";
        return Err(("invalid command name".to_owned(), help.to_owned()));
    }
    if let Some(why) = command_names::refusal(&name) {
        let help = if name.starts_with("config") {
            "set the service's `parameters` instead, and tell the client library not to configure the server"
        } else {
            "remove it"
        };
        return Err((format!("`{name}` cannot be granted: {why}"), help.to_owned()));
    }
    let prefix = format!("{name}|");
    let mut names = GRANTABLE.split(' ').chain(VALKEY_8.split(' '));
    if let Some(example) = names.find(|known| known.starts_with(&prefix)) {
        return Err((
            format!("`{name}` has subcommands"),
            format!("list each of them, for example \"{example}\""),
        ));
    }
    let is_7_0 = engine.version.is_some_and(|version| version.name == "7.0");
    let own = if flavour == Flavour::Redis { REDIS_8 } else { VALKEY_8 };
    let known = lists(GRANTABLE, &name) || !is_7_0 && (lists(SINCE_7_2, &name) || lists(own, &name));
    if known || !engine.is_ours {
        return Ok(name);
    }
    let near = GRANTABLE.split(' ').find_map(|known| muster_spec::meant_for(&name, known));
    let help = near.unwrap_or_else(|| "use a command of this version of the server".to_owned());
    Err((format!("unknown command `{name}`"), help))
}
