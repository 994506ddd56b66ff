//! The commands of `ringlog user`, which manage SCRAM users. The password is salted here, so it
//! never reaches the broker.

use std::io::{self, IsTerminal};
use std::path::PathBuf;

use clap::{Args, Subcommand};
use ringlog_client::{BrokerClient, Error, check};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::alter_user_scram_credentials::{
    self, AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use ringlog_wire::api::describe_user_scram_credentials::{
    self, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult, UserName,
};
use ringlog_wire::sasl::scram::ScramHash;
use ringlog_wire::sasl::{SaslMechanism, Secret};
use ringlog_wire::text;
use serde::Serialize;
use serde_json::json;

use crate::connect::ConnectArgs;
use crate::names::check_spaces;
use crate::output::{check_complete, json_line, json_with_gaps, printable};
use crate::table;

const PASSWORD_VARIABLE: &str = "RINGLOG_USER_PASSWORD";
/// The length of a salt. RFC 8018 asks for at least 8 bytes.
const SALT_BYTES: usize = 24;

/// Which broker, and what to do.
#[derive(Args, Clone, Debug)]
pub struct UserArgs {
    /// How to reach the cluster.
    #[command(flatten)]
    pub connect: ConnectArgs,
    /// Print JSON
    #[arg(long, global = true)]
    pub json: bool,
    /// What to do
    #[command(subcommand)]
    pub command: UserCommand,
}

/// The subcommands of `ringlog user`.
#[derive(Subcommand, Clone, Debug)]
pub enum UserCommand {
    /// Add a user, who can then log in with SCRAM-SHA-256 and SCRAM-SHA-512
    Add(PasswordArgs),
    /// Change a user's password. Open connections stay open
    Password(PasswordArgs),
    /// List the users and their mechanisms
    List,
    /// Delete a user. Its open connections, its ACLs and its delegation tokens stay
    Delete {
        /// The user's name
        name: String,
    },
}

/// A user, and where its password comes from.
#[derive(Args, Clone, Debug)]
pub struct PasswordArgs {
    /// The user's name
    pub name: String,
    /// Read the password from this file [default: the variable RINGLOG_USER_PASSWORD, or else a
    /// pipe on standard input]
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
}

/// Runs a command, and adds what it has done or found to `out`.
///
/// # Errors
/// One sentence that says what is wrong, and what to do where that is known.
pub fn run(args: &UserArgs, out: &mut String) -> Result<(), Error> {
    let connect = || BrokerClient::connect(&args.connect.bootstrap()?);
    let (name, change, text) = match &args.command {
        UserCommand::Add(user @ PasswordArgs { name, .. }) => {
            add(&mut connect()?, name, || password(user))?;
            (name, "added", "Added the user")
        }
        UserCommand::Password(user @ PasswordArgs { name, .. }) => {
            change_password(&mut connect()?, name, || password(user))?;
            (name, "password_changed", "Changed the password of")
        }
        UserCommand::Delete { name } => {
            delete(&mut connect()?, name)?;
            (name, "deleted", "Deleted the user")
        }
        UserCommand::List => {
            let (users, gaps) = args.connect.read_list(list)?;
            let row = |user: &User| vec![user.name.clone(), user.mechanisms.join(", ")];
            let table =
                || table::render(&["USER", "MECHANISMS"], &Vec::from_iter(users.iter().map(row)));
            *out += &if args.json { json_with_gaps(&users, &gaps) } else { table() };
            return check_complete(&gaps);
        }
    };
    *out += &if args.json {
        json_line(&json!({"name": name, "change": change}))
    } else {
        format!("{text} {}.\n", printable(name))
    };
    Ok(())
}

/// Refuses the name of a user that was surely meant otherwise.
///
/// # Errors
/// What to write instead.
pub fn check_name(name: &str) -> Result<(), Error> {
    check_spaces(name)?;
    match name.strip_prefix("User:") {
        Some(bare) => Err(Error::invalid(format!("a user's name has no type. Write {bare}"))),
        None => Ok(()),
    }
}

fn unknown(name: &str) -> Error {
    Error::not_found(format!("there is no user {name}. `ringlog user list` shows the users"))
}

/// The users among `names` that exist, or all users if there are no names.
pub(crate) fn describe(
    client: &mut BrokerClient,
    names: &[&str],
) -> Result<Vec<DescribeUserScramCredentialsResult>, Error> {
    let users = Some(names.iter().map(|name| UserName { name: name.to_string() }).collect());
    let request = DescribeUserScramCredentialsRequest { users };
    let mut response: DescribeUserScramCredentialsResponse =
        client.call(&describe_user_scram_credentials::API, &request)?;
    check(response.error_code, &response.error_message)?;
    response.results.retain(|it| it.error_code != ErrorCode::ResourceNotFound);
    response.results.iter().try_for_each(|it| check(it.error_code, &it.error_message))?;
    Ok(response.results)
}

fn existing(
    client: &mut BrokerClient,
    name: &str,
) -> Result<Option<DescribeUserScramCredentialsResult>, Error> {
    Ok(describe(client, &[name])?.pop())
}

/// A request may change each user only once, so each mechanism needs a request of its own.
pub(crate) fn alter(
    client: &mut BrokerClient,
    request: AlterUserScramCredentialsRequest,
) -> Result<(), Error> {
    let response: AlterUserScramCredentialsResponse =
        client.call(&alter_user_scram_credentials::API, &request)?;
    response.results.iter().try_for_each(|it| check(it.error_code, &it.error_message))
}

/// Adds a user with the password that `password` returns.
///
/// # Errors
/// The user exists, there is no password, or the caller lacks Alter on the cluster.
pub fn add(
    client: &mut BrokerClient,
    name: &str,
    password: impl FnOnce() -> Result<Secret, Error>,
) -> Result<(), Error> {
    check_name(name)?;
    if existing(client, name)?.is_some() {
        return Err(Error::refused(format!("the user {name} exists. Use `ringlog user password`")));
    }
    set_password(client, name, &password()?)
}

/// Gives a user the password that `password` returns.
///
/// # Errors
/// There is no such user, there is no password, or the caller lacks Alter on the cluster.
pub fn change_password(
    client: &mut BrokerClient,
    name: &str,
    password: impl FnOnce() -> Result<Secret, Error>,
) -> Result<(), Error> {
    existing(client, name)?.ok_or_else(|| unknown(name))?;
    set_password(client, name, &password()?)
}

/// Sets the password of a new or an existing user, for both SCRAM mechanisms.
fn set_password(client: &mut BrokerClient, name: &str, password: &Secret) -> Result<(), Error> {
    [ScramHash::Sha256, ScramHash::Sha512].into_iter().try_for_each(|hash| {
        let upsertions = vec![ScramCredentialUpsertion::new(name, hash, password, &salt()?)];
        alter(client, AlterUserScramCredentialsRequest { deletions: Vec::new(), upsertions })
    })
}

/// Draws a salt.
pub(crate) fn salt() -> Result<[u8; SALT_BYTES], Error> {
    let mut salt = [0; SALT_BYTES];
    ringlog_shard::fs::random(&mut salt).map_err(|error| format!("no salt: {error}"))?;
    Ok(salt)
}

#[allow(clippy::disallowed_methods, reason = "this command runs no shard")]
fn password(user: &PasswordArgs) -> Result<Secret, Error> {
    let text = match (&user.password_file, std::env::var(PASSWORD_VARIABLE)) {
        (Some(path), _) => std::fs::File::open(path)
            .and_then(text::read)
            .map_err(|error| format!("--password-file {}: {error}", path.display()))?,
        (None, Ok(text)) => text,
        // A terminal would show the password while it is typed.
        (None, Err(_)) if io::stdin().is_terminal() => String::new(),
        (None, Err(_)) => {
            text::read(io::stdin()).map_err(|error| format!("standard input: {error}"))?
        }
    };
    match text.trim_end_matches(['\r', '\n']) {
        "" if user.password_file.is_some() => Err(Error::invalid("--password-file is empty")),
        // Most likely the file has more than the password, and its user could never log in.
        password if password.contains('\n') => {
            Err(Error::invalid("the password has several lines. Give the password alone"))
        }
        password
            if password != password.trim()
                && std::env::var(PASSWORD_VARIABLE).ok().as_deref() != Some(password) =>
        {
            Err(Error::invalid(format!(
                "the password begins or ends with white space. If that belongs to it, give it in \
                 {PASSWORD_VARIABLE}"
            )))
        }
        "" => Err(Error::invalid(format!(
            "there is no password. Give it with --password-file, in {PASSWORD_VARIABLE}, or \
             through a pipe"
        ))),
        password => Ok(password.into()),
    }
}

/// A SCRAM user.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct User {
    name: String,
    mechanisms: Vec<&'static str>,
}

/// All users, sorted by name.
///
/// # Errors
/// The caller lacks Describe on the cluster.
pub fn list(client: &mut BrokerClient) -> Result<Vec<User>, Error> {
    let mut users = Vec::new();
    for user in describe(client, &[])? {
        let hashes = user.credential_infos.iter().filter_map(|it| ScramHash::with_id(it.mechanism));
        let mechanisms = hashes.map(|hash| SaslMechanism::Scram(hash).name()).collect();
        users.push(User { name: user.user.into(), mechanisms });
    }
    users.sort();
    Ok(users)
}

/// Deletes a user.
///
/// # Errors
/// There is no such user, or the caller lacks Alter on the cluster.
pub fn delete(client: &mut BrokerClient, name: &str) -> Result<(), Error> {
    let user = existing(client, name)?.ok_or_else(|| unknown(name))?;
    user.credential_infos.iter().try_for_each(|it| {
        let deletions =
            vec![ScramCredentialDeletion { name: name.into(), mechanism: it.mechanism }];
        alter(client, AlterUserScramCredentialsRequest { deletions, upsertions: Vec::new() })
    })
}
