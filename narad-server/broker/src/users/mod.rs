//! Users, their passwords and tokens, and what they have used of their limits. The session checks who may change them.

mod accounts;
pub(crate) mod cleartext;
mod limits;
mod logins;
mod state;
mod tokens;

pub use self::{accounts::NewUser, tokens::NewToken};
pub(crate) use self::{
    accounts::{NewPassword, check_password, has_admin},
    state::Users,
};
