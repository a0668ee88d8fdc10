//! Commands.

use super::ARGUMENTS_MAX;
use crate::kind::settings::Fields;

pub const ARGV_HELP: &str = "write a list: the executable, then its arguments";

pub fn program_is_good(program: &str) -> bool {
    (1..=255).contains(&program.len()) && !program.chars().any(char::is_control)
}

/// What no program can be started with.
pub fn judge_argv(fields: &mut Fields<'_>, key: &str, argv: &[String]) {
    if argv.len() > ARGUMENTS_MAX {
        fields.problem(key, format!("more than {ARGUMENTS_MAX} arguments"), ARGV_HELP);
        return;
    }
    if argv.first().is_some_and(|program| !program_is_good(program)) {
        fields.problem(
            &format!("{key}.0"),
            "invalid executable",
            "write its name or path, for example /bin/true",
        );
    }
    for (index, word) in argv.iter().enumerate().skip(1) {
        if word.contains('\0') || word.len() > 32 * 1024 {
            let help = "write a string without NUL, at most 32 KiB";
            fields.problem(&format!("{key}.{index}"), "invalid argument", help);
        }
    }
}
