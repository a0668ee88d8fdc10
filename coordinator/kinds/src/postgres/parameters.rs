//! Validates the names, types and ranges of PostgreSQL parameters. An invalid one would prevent the server from
//! starting, or be dropped by Patroni with only a log message.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde_json::Value;

/// One parameter per line: name, type, minimum, maximum, unit and enum values. `-` means none, and `+` is a space in a
/// value. Taken from `pg_settings`, but with Patroni's minimum where that is higher, because Patroni replaces a smaller
/// value with its default.
const KNOWN: &str = include_str!("parameters.txt");
/// What later versions add or change, in the same form, newest first. The type `removed` marks a parameter that is gone.
const CHANGES: [(u32, &str); 2] =
    [(18, include_str!("parameters-18.txt")), (17, include_str!("parameters-17.txt"))];
/// The version of [`KNOWN`].
const OLDEST: u32 = 15;
/// Patroni replaces an invalid value of these by its own default, so no server ever sees it.
const PATRONI_MANAGED: [&str; 8] = [
    "max_connections",
    "max_locks_per_transaction",
    "max_prepared_transactions",
    "max_replication_slots",
    "max_wal_senders",
    "max_worker_processes",
    "track_commit_timestamp",
    "wal_keep_size",
];
/// The image's time zones and their aliases, one per line. Taken from `tzdata.zi`.
const TIME_ZONES: &str = include_str!("timezones.txt");
/// Words of `datestyle` for the order of day, month and year.
const DATE_ORDERS: [&str; 8] = ["dmy", "euro", "european", "mdy", "us", "noneuro", "noneuropean", "ymd"];
const TEXT_LEN_MAX: usize = 1000;

struct Parameter {
    value_type: &'static str,
    min: f64,
    max: f64,
    unit: &'static str,
    words: &'static str,
}

/// The rest of each parameter's line, by name.
type Lines = BTreeMap<&'static str, &'static str>;

fn lines_of(major: u32) -> Lines {
    let changes = CHANGES.into_iter().rev().filter(|(since, _)| *since <= major).map(|(_, lines)| lines);
    let mut all = Lines::new();
    all.extend(
        [KNOWN].into_iter().chain(changes).flat_map(str::lines).filter_map(|line| line.split_once(' ')),
    );
    all.retain(|_, rest| *rest != "removed");
    all
}

/// The parameters of a version.
fn known(major: u32) -> &'static Lines {
    static FIRST: LazyLock<Lines> = LazyLock::new(|| lines_of(OLDEST));
    static LATER: LazyLock<[(u32, Lines); CHANGES.len()]> =
        LazyLock::new(|| CHANGES.map(|(since, _)| (since, lines_of(since))));
    LATER.iter().find(|(since, _)| *since <= major).map_or_else(|| &*FIRST, |(_, lines)| lines)
}

fn find(name: &str, major: u32) -> Option<Parameter> {
    let rest: &'static str = known(major).get(name)?;
    let mut rest = rest.split(' ');
    let mut next = || rest.next().unwrap_or("-");
    let (value_type, min, max, unit, words) = (next(), next(), next(), next(), next());
    let bound = |text: &str, none: f64| text.parse().unwrap_or(none);
    Some(Parameter { value_type, min: bound(min, f64::MIN), max: bound(max, f64::MAX), unit, words })
}

/// The error and hint for an invalid parameter. A name with a dot belongs to an extension. `major` is the version of
/// Muster's image; with a custom image, the server validates most names and values.
pub fn validate(name: &str, value: &Value, major: Option<u32>) -> Option<(String, String)> {
    let text = match value {
        Value::String(text) => text.clone(),
        Value::Number(_) | Value::Bool(_) => value.to_string(),
        _ => String::new(),
    };
    let plain = !text.chars().any(char::is_control) && !text.contains("${") && text.len() <= TEXT_LEN_MAX;
    if !plain || (text.is_empty() && !value.is_string()) {
        let help = "use a single line of text, a number, true or false";
        return Some(("invalid parameter value".to_owned(), help.to_owned()));
    }
    let word = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    let is_name = name.split('.').all(|part| !part.is_empty() && part.chars().all(word));
    let invalid = |help: &str| Some(("invalid parameter name".to_owned(), help.to_owned()));
    let wrong = match major {
        _ if name.contains('.') => return invalid("use the form extension.name").filter(|_| !is_name),
        Some(major) => find(name, major).map_or_else(|| Some(unknown(name, major)), |it| it.validate(&text)),
        None if !is_name => invalid("use a-z, 0-9, `_` and `.`"),
        None => {
            find(name, OLDEST).filter(|_| PATRONI_MANAGED.contains(&name)).and_then(|it| it.validate(&text))
        }
    };
    wrong.or_else(|| fatal_value(name, &text, major.is_some()))
}

fn unknown(name: &str, major: u32) -> (String, String) {
    let exists = |major: &u32| find(name, *major).is_some();
    let names = known(major).keys().copied();
    let mut versions = CHANGES.iter().rev().map(|(since, _)| *since).chain([OLDEST]);
    let help = match (versions.find(exists), muster_spec::nearest(name, names)) {
        (Some(other), _) if other > major => format!("remove it: it needs `version: {other}`"),
        (Some(_), _) => "remove it: only earlier versions have it".to_owned(),
        (None, Some(near)) => format!("did you mean `{near}`?"),
        (None, None) => format!("use a PostgreSQL {major} parameter, or remove it"),
    };
    (format!("PostgreSQL has no parameter `{}`", name.escape_debug()), help)
}

/// The value of a numeric parameter; in bytes, if it is an amount of memory.
pub fn amount(name: &str, value: &Value) -> Option<f64> {
    let parameter = find(name, OLDEST)?;
    let number = parameter.number(&value.as_str().map_or_else(|| value.to_string(), str::to_owned))?;
    Some(match parameter.unit {
        "8kB" => number * 8192.0,
        unit => number * size_of(unit, "B").unwrap_or(1.0),
    })
}

/// Rejects well-typed values that would break the service: the server would not start, or Patroni could not query it.
fn fatal_value(name: &str, text: &str, is_ours: bool) -> Option<(String, String)> {
    let text = text.to_ascii_lowercase();
    let foreign = |word: &str| word == "sql" || word.starts_with("postgres") || word.starts_with("german");
    let (message, help) = match name {
        "datestyle" if text.split(',').any(|word| foreign(word.trim())) => (
            "Patroni cannot parse dates in this style, so every member would fail its proxy health check",
            "use ISO with DMY, MDY or YMD, or set it per database: ALTER DATABASE ... SET datestyle",
        ),
        "datestyle" if !is_date_style(&text) => {
            ("invalid date style; PostgreSQL would not start", "use ISO with DMY, MDY or YMD")
        }
        "timezone" | "log_timezone"
            if is_ours && !TIME_ZONES.lines().any(|zone| zone.eq_ignore_ascii_case(&text)) =>
        {
            ("unknown time zone; PostgreSQL would not start", "use a time zone name such as Europe/Berlin")
        }
        "default_transaction_isolation" if text == "serializable" => (
            "replicas reject all queries at this isolation level, including Patroni's, so failover would be impossible",
            "use `repeatable read`, or set it per database: \
             ALTER DATABASE ... SET default_transaction_isolation",
        ),
        "client_encoding" if text.trim().replace('-', "_") == "sql_ascii" => (
            "Patroni cannot read text in this encoding, and would stop applying parameter changes",
            "remove it: clients choose their own encoding",
        ),
        "io_method" if text == "io_uring" => (
            "Docker's seccomp profile denies io_uring, so PostgreSQL would not start",
            "use `worker` or `sync`",
        ),
        _ => return None,
    };
    Some((message.to_owned(), help.to_owned()))
}

/// Whether the text is `ISO`, one field order, or both.
fn is_date_style(text: &str) -> bool {
    let mut orders = text.split(',').map(str::trim).filter(|word| *word != "iso");
    orders.next().is_none_or(|order| DATE_ORDERS.contains(&order)) && orders.next().is_none()
}

impl Parameter {
    fn validate(&self, text: &str) -> Option<(String, String)> {
        let found = |message: &str, help: String| Some((message.to_owned(), help));
        match self.value_type {
            "bool" if !is_boolean(text) => found("not a boolean", "use true or false".to_owned()),
            // An enum that accepts `on` also accepts every other boolean spelling.
            "enum" if !(self.has_word(text) || is_boolean(text) && self.has_word("on")) => found(
                "invalid value for this parameter",
                format!("use one of {}", self.words.replace('+', " ")),
            ),
            "integer" | "real" => {
                let number =
                    self.number(text).filter(|n| self.value_type == "real" || n.fract().abs() < f64::EPSILON);
                match number {
                    None => found("invalid value for this parameter", self.example()),
                    Some(number) if number < self.min || number > self.max => {
                        found("out of range", self.example())
                    }
                    Some(_) => None,
                }
            }
            _ => None,
        }
    }

    fn has_word(&self, text: &str) -> bool {
        self.words.split(',').any(|word| word.replace('+', " ").eq_ignore_ascii_case(text))
    }

    fn example(&self) -> String {
        let unit = match self.unit {
            "-" => String::new(),
            unit if unit.ends_with('B') => ", or with a unit, for example 64MB".to_owned(),
            _ => ", or with a unit, for example 30s".to_owned(),
        };
        let of = if self.unit == "-" { String::new() } else { format!(" (in units of {})", self.unit) };
        format!("use a number from {} to {}{of}{unit}", self.min, self.max)
    }

    /// The number in the parameter's own unit.
    fn number(&self, text: &str) -> Option<f64> {
        // Small numbers may be in scientific notation, such as 5e-5.
        if let Some(number) = text.trim().parse().ok().filter(|number: &f64| number.is_finite()) {
            return Some(number);
        }
        let end = text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len());
        let (digits, unit) = text.split_at(end);
        let number: f64 = digits.trim().parse().ok()?;
        if unit.is_empty() {
            return Some(number);
        }
        let (blocks, own) = self.unit.split_at(self.unit.find(|c: char| !c.is_ascii_digit()).unwrap_or(0));
        let blocks: f64 = blocks.parse().unwrap_or(1.0);
        // A value in a finer unit than the parameter's is rounded by the server.
        Some((number * size_of(unit, own)? / size_of(own, own)? / blocks).round())
    }
}

/// The size of `unit` in bytes or microseconds; `None` unless it measures the same quantity as `like`.
fn size_of(unit: &str, like: &str) -> Option<f64> {
    let bytes =
        [("B", 1.0), ("kB", 1024.0), ("MB", 1048576.0), ("GB", 1073741824.0), ("TB", 1099511627776.0)];
    let times = [("us", 1.0), ("ms", 1e3), ("s", 1e6), ("min", 6e7), ("h", 3.6e9), ("d", 8.64e10)];
    let units: &[(&str, f64)] = if like.ends_with('B') { &bytes } else { &times };
    let known = |unit: &str| units.iter().find(|(name, _)| *name == unit).map(|(_, size)| *size);
    known(like)?;
    known(unit)
}

fn is_boolean(text: &str) -> bool {
    ["true", "false", "on", "off", "yes", "no", "1", "0"].iter().any(|word| word.eq_ignore_ascii_case(text))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::validate;

    #[test]
    fn values_are_validated_by_type_range_and_unit() {
        for (name, value) in [
            ("work_mem", json!("8MB")),
            ("work_mem", json!(4096)),
            ("shared_buffers", json!("2GB")),
            ("log_min_duration_statement", json!("250ms")),
            ("log_min_duration_statement", json!(-1)),
            ("checkpoint_timeout", json!("15min")),
            ("random_page_cost", json!(1.1)),
            ("autovacuum_vacuum_scale_factor", json!(0.00001)),
            ("max_connections", json!(25)),
            ("wal_keep_size", json!("16MB")),
            ("datestyle", json!("ISO, DMY")),
            ("datestyle", json!("European")),
            ("timezone", json!("europe/berlin")),
            ("timezone", json!("UTC")),
            ("log_timezone", json!("Europe/Kiev")),
            ("log_timezone", json!("EST5EDT")),
            ("client_encoding", json!("LATIN1")),
            ("default_transaction_isolation", json!("repeatable read")),
            ("jit", json!("off")),
            ("archive_mode", json!("on")),
            ("pg_stat_statements.max", json!(1000)),
            ("shared_preload_libraries", json!("pg_stat_statements")),
        ] {
            assert_eq!(validate(name, &value, Some(15)), None, "{name} {value}");
        }
        for (name, value, remedy) in [
            ("work_mem", json!("5GIB"), "64MB"),
            ("work_mem", json!("5s"), "64MB"),
            ("work_mem", json!("1kB"), "from 64"),
            ("max_connections", json!("200s"), "number"),
            ("max_connections", json!(24), "from 25"),
            ("wal_keep_size", json!(0), "from 16"),
            ("max_connections", json!(2.5), "number"),
            ("jit", json!("maybe"), "true"),
            ("archive_mode", json!("perhaps"), "always"),
            ("log_statement", json!(true), "ddl"),
            ("default_transaction_isolation", json!("repeatable_read"), "repeatable read,"),
            ("log_min_duration_statement", json!("nan"), "from -1"),
            ("datestyle", json!("SQL, DMY"), "ALTER DATABASE"),
            ("datestyle", json!("Postgres"), "ALTER DATABASE"),
            ("datestyle", json!("german"), "ALTER DATABASE"),
            ("datestyle", json!("ISO, DYM"), "DMY"),
            ("datestyle", json!("DMY, MDY"), "ISO"),
            ("timezone", json!("Europe/Berln"), "Europe/Berlin"),
            ("log_timezone", json!(2), "Europe/Berlin"),
            ("default_transaction_isolation", json!("Serializable"), "ALTER DATABASE"),
            ("client_encoding", json!("SQL_ASCII"), "remove it"),
            ("max_conections", json!(200), "max_connections"),
            ("zzz", json!(1), "PostgreSQL 15"),
            ("a..b", json!(1), "extension.name"),
        ] {
            let (_, help) = validate(name, &value, Some(15)).unwrap_or_default();
            assert!(help.contains(remedy), "{name} {value}: {help}");
        }
    }
}
