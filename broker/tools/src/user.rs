//! The commands of `ringlog user`, which manage SCRAM users. The password is salted here, so it
//! never reaches the broker.

use std::io::{self, IsTerminal};
use std::path::PathBuf;

use clap::{Args, Subcommand};
use ringlog_client::{Client, Error, check};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::alter_user_scram_credentials::{
    self, AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use ringlog_wire::api::describe_user_scram_credentials::{
    self, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult, UserName,
};
use ringlog_wire::sasl::scram::Hash;
use ringlog_wire::sasl::{Mechanism, Secret};

use crate::connect::ConnectArgs;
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
    let client = &mut Client::connect(&args.connect.bootstrap()?)?;
    let text = match &args.command {
        UserCommand::Add(user @ PasswordArgs { name, .. }) => {
            if existing(client, name)?.is_some() {
                return Err(Error::refused(format!(
                    "the user {name} exists. Use `ringlog user password`"
                )));
            }
            set_password(client, user).map(|()| format!("Added the user {name}.\n"))
        }
        UserCommand::Password(user @ PasswordArgs { name, .. }) => {
            existing(client, name)?.ok_or_else(|| unknown(name))?;
            set_password(client, user).map(|()| format!("Changed the password of {name}.\n"))
        }
        UserCommand::List => list(client),
        UserCommand::Delete { name } => {
            delete(client, name).map(|()| format!("Deleted the user {name}.\n"))
        }
    };
    out.push_str(&text?);
    Ok(())
}

fn unknown(name: &str) -> Error {
    Error::not_found(format!("there is no user {name}. `ringlog user list` shows the users"))
}

/// The users among `names` that exist, or all users if there are no names.
fn describe(
    client: &mut Client,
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
    client: &mut Client,
    name: &str,
) -> Result<Option<DescribeUserScramCredentialsResult>, Error> {
    Ok(describe(client, &[name])?.pop())
}

/// A request may change each user only once, so each mechanism needs a request of its own.
fn alter(client: &mut Client, request: AlterUserScramCredentialsRequest) -> Result<(), Error> {
    let response: AlterUserScramCredentialsResponse =
        client.call(&alter_user_scram_credentials::API, &request)?;
    response.results.iter().try_for_each(|it| check(it.error_code, &it.error_message))
}

fn set_password(client: &mut Client, user: &PasswordArgs) -> Result<(), Error> {
    let password = password(user)?;
    [Hash::Sha256, Hash::Sha512].into_iter().try_for_each(|hash| {
        let mut salt = [0; SALT_BYTES];
        ringlog_shard::fs::random(&mut salt).map_err(|error| format!("no salt: {error}"))?;
        let upsertions = vec![ScramCredentialUpsertion::new(&user.name, hash, &password, &salt)];
        alter(client, AlterUserScramCredentialsRequest { deletions: Vec::new(), upsertions })
    })
}

fn password(user: &PasswordArgs) -> Result<Secret, Error> {
    let text = match (&user.password_file, std::env::var(PASSWORD_VARIABLE)) {
        (Some(path), _) => std::fs::read_to_string(path)
            .map_err(|error| format!("--password-file {}: {error}", path.display()))?,
        (None, Ok(text)) => text,
        // A terminal would show the password while it is typed.
        (None, Err(_)) if io::stdin().is_terminal() => String::new(),
        (None, Err(_)) => {
            io::read_to_string(io::stdin()).map_err(|error| format!("standard input: {error}"))?
        }
    };
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(Error::invalid(format!(
            "there is no password. Give it with --password-file, in {PASSWORD_VARIABLE}, or \
             through a pipe"
        ))),
        password => Ok(password.into()),
    }
}

fn list(client: &mut Client) -> Result<String, Error> {
    let mut rows = Vec::new();
    for user in describe(client, &[])? {
        let hashes = user.credential_infos.iter().filter_map(|it| Hash::with_id(it.mechanism));
        let mechanisms: Vec<_> = hashes.map(|hash| Mechanism::Scram(hash).name()).collect();
        rows.push(vec![user.user, mechanisms.join(", ")]);
    }
    rows.sort();
    Ok(table::render(&["USER", "MECHANISMS"], &rows))
}

fn delete(client: &mut Client, name: &str) -> Result<(), Error> {
    let user = existing(client, name)?.ok_or_else(|| unknown(name))?;
    user.credential_infos.iter().try_for_each(|it| {
        let deletions =
            vec![ScramCredentialDeletion { name: name.into(), mechanism: it.mechanism }];
        alter(client, AlterUserScramCredentialsRequest { deletions, upsertions: Vec::new() })
    })
}
