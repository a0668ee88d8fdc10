//! The user that an application runs as.

use std::borrow::Cow;
use std::fmt;

use muster_model::plan::{APP_USER, ImageUser, UserIds};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use crate::kind::settings::Fields;

/// The largest id that Docker accepts.
const ID_MAX: u32 = i32::MAX.unsigned_abs();
const HELP: &str = "write UID, \"UID:GID\", NAME, NAME:GROUP, root, or image for the image's own user";

/// Who the container runs as.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum User {
    Ids(UserIds),
    /// The agent looks it up in the image.
    Image(ImageUser),
}

impl User {
    /// The ids for the host plan, where [`Self::in_image`] overrides them.
    pub const fn ids(&self) -> UserIds {
        match self {
            Self::Ids(ids) => *ids,
            Self::Image(_) => APP_USER,
        }
    }

    pub const fn in_image(&self) -> Option<&ImageUser> {
        match self {
            Self::Ids(_) => None,
            Self::Image(user) => Some(user),
        }
    }
}

impl fmt::Display for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ids(UserIds { uid: 0, gid: 0 }) => f.write_str("root"),
            Self::Ids(UserIds { uid, gid }) if uid == gid => write!(f, "{uid}"),
            Self::Ids(UserIds { uid, gid }) => write!(f, "{uid}:{gid}"),
            Self::Image(ImageUser::Default) => f.write_str("image"),
            Self::Image(ImageUser::Named(name)) => f.write_str(name),
        }
    }
}

#[derive(Deserialize)]
struct Written(Value);

impl JsonSchema for Written {
    fn schema_name() -> Cow<'static, str> {
        "User".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({ "type": ["integer", "string"], "minimum": 0, "maximum": ID_MAX })
    }
}

pub fn read_user(fields: &mut Fields<'_>) -> User {
    let user = match fields.get("user", HELP) {
        None => return User::Ids(APP_USER),
        Some(Written(Value::String(text))) => {
            if let Ok(number) = text.parse::<u32>() {
                fields.store_as("user", number.into());
            }
            parse(&text)
        }
        Some(Written(Value::Number(number))) if number.is_u64() => parse(&number.to_string()),
        Some(_) => None,
    };
    user.unwrap_or_else(|| {
        fields.problem("user", "invalid user", HELP);
        User::Ids(APP_USER)
    })
}

fn parse(text: &str) -> Option<User> {
    if text == "image" {
        return Some(User::Image(ImageUser::Default));
    }
    let (user, group) = text.split_once(':').unwrap_or((text, text));
    if let Some((uid, gid)) = id(user).zip(id(group)) {
        return Some(User::Ids(UserIds { uid, gid }));
    }
    let is_valid = |part: &str| id(part).is_some() || is_name(part);
    (is_valid(user) && is_valid(group)).then(|| User::Image(ImageUser::Named(text.to_owned())))
}

fn id(text: &str) -> Option<u32> {
    if text == "root" {
        return Some(0);
    }
    text.parse().ok().filter(|id| *id <= ID_MAX && !text.starts_with('+'))
}

fn is_name(text: &str) -> bool {
    text.len() <= 32
        && text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}
