//! The dialog that confirms an action.

use maud::{Markup, Render, html};
use muster_model::view::RollbackView;

use super::parts::{bullets, or_dash, prose, table};
use crate::action::Prompt;
use crate::{Action, Session};

pub fn dialog(
    session: &Session,
    action: &Action,
    prompt: &Prompt,
    rollback: Option<&RollbackView>,
) -> Markup {
    let context = session.context.as_deref().and_then(|context| shlex::try_quote(context).ok());
    html! {
        form data-confirms=(serde_json::json!(action)) {
            h2 #question { (prompt.title) "?" }
            p.lines { (prose(&prompt.effect)) }
            @if let Some(plan) = rollback {
                (table(["Field", "Now", "Afterwards"], plan.changes.iter().map(|it| [it.what.render(), or_dash(it.from.as_ref()), or_dash(it.to.as_ref())])))
                (bullets(&plan.notes))
            }
            small { "The same as a command" }
            pre.command { "muster " (prompt.arguments) @if let Some(context) = context { " --context " (context) } }
            @if let Some(name) = &prompt.typed {
                label {
                    "This can lose data. Type " b { (name) } " to confirm."
                    input name="typed" required autofocus autocomplete="off" autocapitalize="none" spellcheck="false";
                }
            }
            p.error.lines role="alert" {}
            footer {
                button type="button" data-close autofocus[prompt.typed.is_none()] { "Close" }
                button.main.danger[prompt.typed.is_some()] type="submit" { (prompt.title) }
            }
        }
    }
}
