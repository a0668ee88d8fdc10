//! What a rollout waits for, and when a job runs.

use cronexpr::{FallbackTimezoneOption, MakeTimestamp, ParseOptions};
use muster_model::ids::Name;
use muster_model::time::{Millis, Timestamp};

use super::Problem;

const SCHEDULE_LEN_MAX: usize = 256;
/// Schedules are tried from here, 2024-01-01, so that validation needs no clock.
const TRIAL_TIME: Timestamp = Timestamp(1_704_067_200_000);

/// What must hold before any member of a new revision starts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Prerequisites {
    /// The services that it waits for.
    pub depends_on: Vec<Dependency>,
    /// The roles of the child services that must have run successfully, in this order.
    pub jobs: Vec<Name>,
}

/// A service that another one waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dependency {
    pub service: Name,
    /// A running member is enough; otherwise the service must be ready.
    pub started_only: bool,
}

/// When a job runs, and for how long.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobPolicy {
    /// It runs before each rollout of its owner.
    pub before_rollout: bool,
    /// It runs at these times.
    pub schedule: Option<Schedule>,
    /// A run is stopped after this time.
    pub timeout: Millis,
    /// The image that it shares with its owner, whose pin it takes; absent if it has its own.
    pub inherited_image: Option<String>,
    /// For the temporary job of `muster run`: the owner's revision that it is made from.
    pub one_off: Option<muster_model::ids::Revision>,
}

/// A cron expression with five fields and a time zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schedule(String);

/// The names that stand for an expression.
const NICKNAMES: [(&str, &str); 7] = [
    ("@hourly", "0 * * * *"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@weekly", "0 0 * * 0"),
    ("@monthly", "0 0 1 * *"),
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
];

impl Schedule {
    /// The schedule as written, in UTC unless a time zone is given. It is not validated.
    #[must_use]
    pub fn new(expression: &str, timezone: Option<&str>) -> Self {
        let nickname = NICKNAMES.iter().find(|(name, _)| *name == expression.trim());
        let fields = nickname.map_or(expression, |(_, fields)| fields).split_whitespace();
        Self(fields.chain(timezone).collect::<Vec<_>>().join(" "))
    }

    /// Its text, which identifies it.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The first time after `after` that it matches.
    ///
    /// # Errors
    /// It is invalid, its time zone is unknown here, or it does not match within four years.
    pub fn next(&self, after: Timestamp) -> Result<Timestamp, String> {
        let mut options = ParseOptions::default();
        options.fallback_timezone_option = FallbackTimezoneOption::UTC;
        let crontab = cronexpr::parse_crontab_with(&self.0, options).map_err(|error| error.to_string())?;
        let millis = i64::try_from(after.0).map_err(|error| error.to_string())?;
        let after = MakeTimestamp::from_millisecond(millis).map_err(|error| error.to_string())?;
        let next = crontab.find_next(after).map_err(|_| "it never matches".to_owned())?;
        u64::try_from(next.timestamp().as_millisecond()).map(Timestamp).map_err(|error| error.to_string())
    }
}

/// Validates the cron expression of a field `schedule`.
pub fn schedule_problem(expression: &str) -> Option<Problem> {
    let schedule = Schedule::new(expression, None);
    let plain = |c: char| c.is_ascii_alphanumeric() || " *,-/#".contains(c);
    let wrong = match schedule.as_str() {
        text if text.len() > SCHEDULE_LEN_MAX => format!("longer than {SCHEDULE_LEN_MAX} bytes"),
        text if text.split(' ').count() != 5 || !text.chars().all(plain) => "expected five fields".to_owned(),
        // The parser's message repeats the expression, and names the cause on its last line.
        _ => schedule.next(TRIAL_TIME).err()?.lines().last()?.trim_start_matches([' ', '^']).to_owned(),
    };
    let help = "write minute, hour, day, month and weekday, for example \"0 3 * * *\", or @hourly, @daily, @weekly, \
                @monthly or @yearly";
    Some(Problem::new("schedule", format!("invalid schedule: {wrong}"), help))
}

/// Validates a field `timezone`.
pub fn timezone_problem(zone: &str) -> Option<Problem> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "/_+-".contains(c);
    let is_name = (1..=64).contains(&zone.len()) && zone.chars().all(plain);
    let known = is_name && Schedule::new("@daily", Some(zone)).next(TRIAL_TIME).is_ok();
    let help = "write a name such as Europe/Berlin; the coordinators' hosts need the `tzdata` package";
    (!known).then(|| Problem::new("timezone", "unknown time zone", help))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Monday, 2024-01-01 00:00 UTC.
    const NEW_YEAR: u64 = 1_704_067_200_000;
    const MINUTE: u64 = 60_000;

    #[test]
    fn the_next_time_is_strictly_later_and_in_the_given_zone() {
        let minutes = |expression, zone| {
            let next = Schedule::new(expression, zone).next(Timestamp(NEW_YEAR));
            next.map(|at| (at.0 - NEW_YEAR) / MINUTE)
        };
        assert_eq!(minutes("* * * * *", None), Ok(1));
        assert_eq!(minutes("0  3 * * *", None), Ok(180));
        assert_eq!(minutes("@daily", None), Ok(24 * 60));
        assert_eq!(minutes("@weekly", None), Ok(6 * 24 * 60));
        assert!(minutes("0 0 31 2 *", None).is_err());
        assert!(minutes("0 3 * * *", Some("Mars/Olympus")).is_err());
        if std::path::Path::new("/usr/share/zoneinfo/Europe/Berlin").exists() {
            assert_eq!(minutes("0 3 * * *", Some("Europe/Berlin")), Ok(120));
        }
    }
}
