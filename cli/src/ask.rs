//! Confirmation prompts.

use anyhow::Result;

use crate::console::Console;
use crate::exit::{Exit, Failure};

/// The risk of an action, which determines how it is confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Risk<'a> {
    /// Interrupts running services. Confirmed with `y`.
    Disruptive,
    /// Cannot be undone. Confirmed by typing this text.
    Destructive(&'a str),
}

/// Requires confirmation, at a prompt or through `--yes`.
///
/// # Errors
/// The operator declines (exit 1), or there is no terminal (exit 64, with `hint`).
pub fn confirm(console: &Console, yes: bool, risk: Risk<'_>, question: &str, hint: &str) -> Result<()> {
    if yes {
        return Ok(());
    }
    if !console.can_ask {
        let message = format!("{question} Cannot prompt for confirmation without a terminal");
        return Err(Failure::new(Exit::Usage, message).code("confirmation-required").hint(hint).into());
    }
    let agreed = match risk {
        Risk::Disruptive => {
            let answer = console.ask(&format!("{question} [y/N] "))?;
            answer.eq_ignore_ascii_case("y") || answer.eq_ignore_ascii_case("yes")
        }
        Risk::Destructive(word) => console.ask(&format!("{question} Type `{word}` to confirm: "))? == word,
    };
    let declined = || Failure::new(Exit::Error, "not confirmed; nothing was changed").code("not-confirmed");
    if agreed { Ok(()) } else { Err(declined().into()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::Format;
    use crate::exit;

    fn asked(yes: bool, can_ask: bool, input: &'static str, risk: Risk<'_>) -> Option<Exit> {
        let (mut console, ..) = Console::buffered(Format::Table, input);
        console.can_ask = can_ask;
        confirm(&console, yes, risk, "Restart web?", "add --yes").err().map(|error| exit::of(&error))
    }

    #[test]
    fn without_a_terminal_only_the_yes_flag_confirms() {
        assert_eq!(asked(false, false, "y\n", Risk::Disruptive), Some(Exit::Usage));
        assert_eq!(asked(true, false, "", Risk::Disruptive), None);
        assert_eq!(asked(true, false, "", Risk::Destructive("web")), None);
    }

    #[test]
    fn a_prompt_requires_explicit_confirmation() {
        assert_eq!(asked(false, true, "y\n", Risk::Disruptive), None);
        assert_eq!(asked(false, true, "YES\n", Risk::Disruptive), None);
        for no in ["\n", "n\n", "", "yeah\n"] {
            assert_eq!(asked(false, true, no, Risk::Disruptive), Some(Exit::Error), "{no:?}");
        }
        assert_eq!(asked(false, true, "web\n", Risk::Destructive("web")), None);
        assert_eq!(asked(false, true, "y\n", Risk::Destructive("web")), Some(Exit::Error));
    }
}
