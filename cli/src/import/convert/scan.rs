//! Finds URLs, host names and `key=value` pairs in marked text.

use std::ops::Range;

use super::vocabulary;
use crate::import::marks;

pub type Edit = (Range<usize>, String);

/// Applies the edits. Of two that overlap, the one that starts first wins.
pub fn edit(text: &str, mut edits: Vec<Edit>) -> String {
    edits.sort_by_key(|(range, _)| (range.start, range.end));
    let (mut result, mut done) = (String::new(), 0);
    for (range, replacement) in edits {
        if range.start >= done {
            result.push_str(&text[done..range.start]);
            result.push_str(&replacement);
            done = range.end;
        }
    }
    result + &text[done..]
}

/// The positions of the parts of a URL, or of Go's `user:password@tcp(host:port)/database`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url {
    pub whole: Range<usize>,
    pub scheme: Range<usize>,
    /// User, password and `@`; empty if there are none.
    pub login: Range<usize>,
    pub user: Range<usize>,
    pub password: Option<Range<usize>>,
    pub host: Range<usize>,
    pub port: Option<u16>,
    /// The first segment of the path.
    pub database: Range<usize>,
}

fn is_host_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || "_.-".contains(c)
}

fn ends_word(c: char) -> bool {
    c.is_whitespace() || "\"'`".contains(c)
}

/// The end of the run of characters from `start` that `accept` takes.
fn run(text: &str, start: usize, accept: impl Fn(char) -> bool) -> usize {
    text[start..].find(|c| !accept(c)).map_or(text.len(), |length| start + length)
}

/// The start of the run of characters before `end` that `accept` takes.
fn run_back(text: &str, end: usize, accept: impl Fn(char) -> bool) -> usize {
    text[..end].trim_end_matches(accept).len()
}

/// The port that follows a host name at `at`.
fn port_at(text: &str, at: usize) -> Option<(u16, usize)> {
    text[at..].strip_prefix(':')?;
    let end = run(text, at + 1, is_host_char);
    Some((text[at + 1..end].parse().ok().filter(|port| *port > 0)?, end))
}

pub fn urls(text: &str) -> Vec<Url> {
    let masked = marks::mask(text);
    let mut found: Vec<Url> = Vec::new();
    for (at, _) in masked.match_indices("://") {
        let scheme = run_back(&masked, at, |c| c.is_ascii_alphanumeric() || "+.:".contains(c))..at;
        found.push(url_at(&masked, scheme, at + 3));
    }
    for (at, _) in masked.match_indices("@tcp(") {
        if !found.iter().any(|url| url.whole.contains(&at)) {
            let start = run_back(&masked, at, |c| !ends_word(c) && c != '=');
            found.push(url_at(&masked, start..start, start));
        }
    }
    found
}

fn url_at(masked: &str, scheme: Range<usize>, start: usize) -> Url {
    // No URL is longer, and a bound keeps the search linear.
    let masked = &masked[..masked.floor_char_boundary(start + 2048)];
    let end = run(masked, start, |c| !ends_word(c));
    let authority = &masked[start..run(masked, start, |c| !ends_word(c) && !"/?".contains(c))];
    // A password that is not encoded can contain `/` and `?`; then what follows the colon is no port.
    let is_open = authority.split_once(':').is_some_and(|(host, port)| {
        !host.starts_with('[') && !port.chars().all(|c| c.is_ascii_digit() || c == '\0')
    });
    let at = authority
        .rfind('@')
        .or_else(|| masked[start..end].find('@').filter(|_| is_open))
        .map(|at| start + at);
    let colon = at.and_then(|at| masked[start..at].find(':')).map(|colon| start + colon);
    let login = start..at.map_or(start, |at| at + 1);
    let host_start = login.end + if masked[login.end..].starts_with("tcp(") { 4 } else { 0 };
    let host = host_start..run(masked, host_start, is_host_char);
    let port = port_at(masked, host.end);
    let after = run(masked, port.map_or(host.end, |(_, end)| end), |c| c == ')');
    let database = match masked[after..].starts_with('/') {
        true => after + 1..run(masked, after + 1, |c| is_host_char(c) || c == '\0'),
        false => after..after,
    };
    Url {
        whole: scheme.start..end,
        scheme,
        user: start..colon.or(at).unwrap_or(start),
        password: colon.zip(at).map(|(colon, at)| colon + 1..at),
        login,
        host,
        port: port.map(|(port, _)| port),
        database,
    }
}

/// A word that is used as a host name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    pub name: Range<usize>,
    /// As written.
    pub port: Option<u16>,
    /// The port that the URL's scheme implies.
    pub implied_port: Option<u16>,
}

/// The host names in a text. `key` is the variable or option whose value the text is.
pub fn hosts(key: &str, text: &str) -> Vec<Host> {
    let (masked, urls) = (marks::mask(text), urls(text));
    let mut found: Vec<Host> = Vec::new();
    for url in &urls {
        let implied = [("http", 80), ("ws", 80), ("https", 443), ("wss", 443)];
        let implied_port =
            implied.iter().find(|(name, _)| *name == &masked[url.scheme.clone()]).map(|(_, port)| *port);
        found.push(Host { name: url.host.clone(), port: url.port, implied_port });
    }
    let values: Vec<Range<usize>> = pairs(text)
        .into_iter()
        .filter(|pair| vocabulary::is_host(&text[pair.key.clone()]))
        .map(|pair| pair.value)
        .collect();
    let mut at = 0;
    while at < masked.len() {
        let start = run(&masked, at, |c| !is_host_char(c));
        at = run(&masked, start, is_host_char);
        let port = port_at(&masked, at).map(|(port, _)| port);
        let before = &masked[..start];
        let is_separate = before.is_empty()
            || before.ends_with(|c: char| ends_word(c) || "=,;([".contains(c))
            || before == "//";
        let is_listed = before.is_empty() || before.ends_with(',') || before.ends_with(", ");
        let is_value = vocabulary::is_host(key)
            && is_listed
            && (at == masked.len() || masked[at..].starts_with([',', ':']))
            || values.iter().any(|value| value.start == start);
        let in_url = urls.iter().any(|url| (url.whole.start..url.host.end).contains(&start));
        if start < at && is_separate && !in_url && (port.is_some() || is_value) {
            found.push(Host { name: start..at, port, implied_port: None });
        }
    }
    found
}

/// A setting inside a text: `key=value`, `key: value`, `"key": "value"`, `--key value`, `<key>value`, or `key value`
/// at the start of a line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pair {
    pub key: Range<usize>,
    pub value: Range<usize>,
    pub quoted: bool,
}

pub fn pairs(text: &str) -> Vec<Pair> {
    let masked = marks::mask(text);
    let (mut found, mut at) = (Vec::new(), 0);
    while at < masked.len() {
        let start = run(&masked, at, |c| !is_host_char(c));
        at = run(&masked, start, is_host_char);
        found.extend(
            pair_at(&masked, start..at).filter(|pair| !pair.key.is_empty() && !pair.value.is_empty()),
        );
    }
    found
}

fn pair_at(masked: &str, key: Range<usize>) -> Option<Pair> {
    let masked = &masked[..masked.floor_char_boundary(key.end + 4096)];
    let (before, blank) = (&masked[..key.start], |c| c == ' ' || c == '\t');
    let closed = run(masked, key.end, |c| "\"']".contains(c));
    let gap = run(masked, closed, blank);
    let rest = &masked[gap..];
    let separator = if rest.starts_with("://") || rest.starts_with("==") || rest.starts_with("::") {
        return None;
    } else if rest.starts_with("=>") {
        2
    } else if rest.starts_with(['=', ':'])
        || rest.starts_with('>') && before.ends_with('<')
        || rest.starts_with(',')
            && (before.ends_with("('") || before.ends_with("(\"") || before.ends_with("( '"))
    {
        1
    } else {
        let line = before.trim_end_matches(blank);
        let is_directive = line.is_empty() || line.ends_with('\n') || masked[key.clone()].starts_with('-');
        (is_directive && gap > key.end && closed == key.end && !rest.starts_with('-')).then_some(0)?
    };
    let start = run(masked, gap + separator, blank);
    let quote = masked[start..].chars().next().filter(|c| matches!(c, '"' | '\''));
    // In a query or a connection string, `&` and `;` separate the pairs.
    let is_query = before.ends_with(['?', '&']);
    let value = match quote {
        Some(quote) => start + 1..run(masked, start + 1, |c| c != quote && c != '\n'),
        None => start..run(masked, start, |c| !(ends_word(c) || ";<".contains(c) || is_query && c == '&')),
    };
    Some(Pair { key, value, quoted: quote.is_some() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_split_into_parts() {
        for (text, expected) in [
            ("postgres://shop:p@ss@db:5432/shop?x=1", ["postgres", "shop", "p@ss", "db", "shop"]),
            ("x jdbc:mysql://db/shop y", ["jdbc:mysql", "", "", "db", "shop"]),
            ("redis://:a/b?c@cache", ["redis", "", "a/b?c", "cache", ""]),
            ("shop:pw@tcp(db:3306)/shop", ["", "shop", "pw", "db", "shop"]),
            ("https://example.com:8443/@ann", ["https", "", "", "example.com", ""]),
        ] {
            let url = urls(text).remove(0);
            let parts = [url.scheme, url.user, url.password.unwrap_or(0..0), url.host, url.database];
            assert_eq!(parts.map(|range| &text[range]), expected);
        }
    }

    #[test]
    fn only_words_in_the_position_of_a_host_are_hosts() {
        let found = |key, text: &'static str| {
            hosts(key, text).into_iter().map(|host| &text[host.name]).collect::<Vec<_>>()
        };
        assert_eq!(found("DB_HOST", "db"), ["db"]);
        assert_eq!(found("BROKERS", "a:9092,b:9092"), ["a", "b"]);
        assert_eq!(found("DATABASE_URL", "postgres://postgres:1234@db/postgres"), ["db"]);
        assert_eq!(found("DSN", "Server=db;User=web"), ["db"]);
        assert_eq!(found("", "server web;\nfastcgi_pass php:9000;"), ["web", "php"]);
        assert!(found("DB_TYPE", "postgres").is_empty() && found("IMAGE", "library/redis:7").is_empty());
    }

    #[test]
    fn pairs_are_found_in_common_formats() {
        for text in [
            "pass=é1",
            "  pass: é1\n",
            "{\"pass\": \"é1\"}",
            "define('pass', 'é1');",
            "<pass>é1</pass>",
            "pass é1",
            "a://b?pass=é1&c",
        ] {
            let found = pairs(text).into_iter().find(|pair| &text[pair.key.clone()] == "pass");
            assert_eq!(found.map(|pair| &text[pair.value]), Some("é1"), "{text}");
        }
    }
}
