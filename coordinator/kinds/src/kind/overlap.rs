//! How apps keep a valid login while a user's password is rotated (ADR 68).

use muster_model::ids::Name;
use muster_model::plan::{RETAINED_SUFFIX, retained_secret};

use super::connection::password;

/// How the servers of a kind accept the old and the new password at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overlap {
    /// The user has both until its apps are updated.
    TwoPasswords,
    /// A user has one password, so apps change to an [`interim_user`] before the rotation, and back after it.
    InterimLogin,
}

/// The service and the user of a secret that is a user's password.
#[must_use]
pub fn user_of(secret: &str) -> Option<(Name, &str)> {
    let (service, user) = secret.split_once("/user-")?;
    Some((Name::new(service).ok()?, user))
}

/// The temporary user that has the rights and the old password of `user`.
#[must_use]
pub fn interim_user(user: &str) -> String {
    format!("muster_interim_{user}")
}

/// The placeholder for a user's old password.
#[must_use]
pub fn retained_password(service: &Name, user: &str) -> String {
    format!("${{secret:{}}}", retained_secret(&format!("{service}/user-{user}")))
}

/// The interim login of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InterimLogin {
    pub service: Name,
    pub user: String,
    /// The member takes the user name from its connection. If not, only URLs change, because they have both values.
    reads_user: bool,
}

impl InterimLogin {
    /// The login that a key of a rendering's `secret_versions` stands for, if any.
    pub fn of(key: &str, reads_user: impl FnOnce(&Name, &str) -> bool) -> Option<Self> {
        let (service, user) = user_of(key.strip_suffix(RETAINED_SUFFIX)?)?;
        Some(Self { reads_user: reads_user(&service, user), service, user: user.to_owned() })
    }

    /// What one part of the connection is instead of `value`.
    #[must_use]
    pub fn part(&self, part: &str, value: &str) -> String {
        let (user, current) = (&self.user, password(&self.service, &self.user));
        let (interim, retained) = (interim_user(user), retained_password(&self.service, user));
        match part {
            "user" | "access-key" if self.reads_user => interim,
            "password" | "secret-key" if self.reads_user => retained,
            _ => {
                value.replace(&format!("://{user}:{current}@"), &format!("://{interim}:{retained}@")).replace(
                    &format!("user={user}&password={current}"),
                    &format!("user={interim}&password={retained}"),
                )
            }
        }
    }
}
