//! The grammar of `muster image` and `muster registry`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use muster_model::ids::Name;
use muster_model::spec::Span;

/// `image ...`
#[derive(Debug, Subcommand)]
pub enum ImageCommand {
    /// Copy an image to the hosts, without a registry
    ///
    /// Hosts that have it are skipped. Repeating the command resumes an interrupted push.
    /// Exit code 1 if a host did not get it.
    Push(PushArgs),
    /// Build Muster's own images ahead of time
    ///
    /// `apply` and `drill run` build what they need, so this is optional. The build runs in this machine's Docker if it has one,
    /// otherwise on a host, and the result goes to the platform's hosts. Running services keep their content until
    /// `muster service update SERVICE --image IMAGE`.
    Build(BuildArgs),
    /// List Muster's own images, or print the Dockerfile of one
    Recipe {
        /// Such as `postgres`
        name: Option<String>,
        /// Write the whole build context to this new directory
        #[arg(long, value_name = "DIR", requires = "name")]
        out: Option<PathBuf>,
    },
    /// List the platform's images on each host
    Ls,
}

/// Arguments of `image push`.
#[derive(Debug, Args)]
pub struct PushArgs {
    /// A file as `docker save` writes it, `-` for standard input, or the name of an image of the Docker Engine here
    #[arg(value_name = "FILE|NAME")]
    pub image: String,
    /// Only to this host; may be repeated
    #[arg(long = "host", value_name = "HOST")]
    pub hosts: Vec<Name>,
    /// Hosts that do not have the image by then count as failed
    #[arg(long, default_value = "30m", value_name = "SPAN")]
    pub timeout: Span,
}

/// Arguments of `image build`.
#[derive(Debug, Args)]
pub struct BuildArgs {
    /// Images to build, as `muster image recipe` lists them [default: all except previews]
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Push to this registry instead of to the hosts, as REGISTRY/NAME:TAG; uses this machine's `docker login`
    #[arg(long, value_name = "REGISTRY", conflicts_with = "host")]
    pub push: Option<String>,
    /// Build on this host, even if this machine has Docker
    #[arg(long, value_name = "HOST")]
    pub host: Option<Name>,
    /// A build argument, such as DEBIAN_MIRROR=URL; overrides `images.build_args` of the spec
    #[arg(long = "build-arg", value_name = "NAME=VALUE", value_parser = build_argument)]
    pub build_args: Vec<(String, String)>,
    /// Pull the base images again and use no cached layers, to get security updates
    #[arg(long)]
    pub no_cache: bool,
}

fn build_argument(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    let (name, value) = (name.to_owned(), value.to_owned());
    muster_model::image::check_build_arguments([(&name, &value)])?;
    Ok((name, value))
}

/// `registry ...`
#[derive(Debug, Subcommand)]
pub enum RegistryCommand {
    /// Store credentials with which hosts pull from a registry
    ///
    /// The password or token is read from the terminal, or from standard input. It is stored sealed, and sent only to hosts that
    /// query or pull from this registry. `muster plan` shows whether the registry accepts it.
    Login {
        /// Host name, with the port if it is not 443
        #[arg(default_value = "docker.io")]
        registry: String,
        /// User name
        #[arg(short, long)]
        username: String,
        /// Accepted as in `docker login`; standard input is read whenever it is not a terminal
        #[arg(long)]
        password_stdin: bool,
    },
    /// Delete the credentials of a registry
    Logout {
        /// Host name, as `muster registry ls` shows it
        #[arg(default_value = "docker.io")]
        registry: String,
    },
    /// List the registries with stored credentials
    Ls,
}
