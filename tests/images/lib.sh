#!/usr/bin/env bash
# Shared by the scripts in this directory: the cache, recipes and their hashes, and Debian's mirrors.
# shellcheck disable=SC2034 # the variables are used by the scripts that source this file
set -euo pipefail

IMAGES=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
CLONE=$(cd "$IMAGES/../.." && pwd)
CACHE=${MUSTER_CACHE:-/var/cache/muster}
STORE=$CACHE/images
INDEX=$STORE/index # one line per image: name recipe-hash tag bytes
WRITER=${MUSTER_BIN_DIR:-$CLONE/target/release}/muster-writer
KEYRING=/usr/share/keyrings/debian-archive-keyring.gpg
# Part of every recipe hash. Increase it when a change to these scripts changes the images.
FORMAT=4
mapfile -t IMAGE_NAMES < <({
  printf '%s\n' "$CLONE"/{deploy,tests}/images/*/Dockerfile | awk -F/ '{ print $(NF - 1) }'
  awk '/^# variant: / { print $3 }' "$CLONE"/deploy/images/*/Dockerfile
} | LC_ALL=C sort)
export PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin
umask 022

say() { printf '%s\n' "$*"; }
die() { printf 'images: %s\n' "$*" >&2; exit 1; }
megabytes() { awk -v b="$1" 'BEGIN { printf "%.1f MB", b / 1e6 }'; }

require_root() {
  [ "$(id -u)" = 0 ] || die "root is required to run a private Docker Engine: use sudo"
  mkdir -p "$CACHE"/{bin,locks,log,work} "$STORE"
}

# locked NAME COMMAND...: runs a command in a subshell, excluding others that use this cache and this NAME.
locked() (
  exec 8>"$CACHE/locks/$1"
  flock 8
  "${@:2}" 8>&-
)

# logged NAME COMMAND...: writes a command's output to a log, and shows the end of the log if it fails.
logged() {
  local log=$CACHE/log/$1.log code
  set +e # errexit would be ignored inside a command that `if` or `||` tests
  (set -e; "${@:2}") >"$log" 2>&1
  code=$?
  set -e
  [ $code = 0 ] || { tail -25 "$log" >&2; die "$1: build failed, see $log"; }
}

install_missing() {
  say "installing Debian packages: $*" >&2
  apt-get -qq update >&2
  DEBIAN_FRONTEND=noninteractive apt-get -qq -y -o DPkg::Lock::Timeout=600 --no-install-recommends install "$@" >/dev/null
}

# need_packages COMMAND=PACKAGE...: installs the packages whose command (or absolute path) is missing.
need_packages() {
  local pair missing=()
  for pair in "$@"; do
    command -v "${pair%%=*}" >/dev/null || [ -e "${pair%%=*}" ] || missing+=("${pair#*=}")
  done
  [ ${#missing[@]} = 0 ] || locked apt install_missing "${missing[@]}"
}

# Debian 13 has the client in a package of its own.
need_docker() {
  need_packages dockerd=docker.io
  need_packages docker=docker-cli
}

# apt_uri SUITE: the mirror that this machine's apt uses for a suite.
apt_uri() {
  local uri
  # shellcheck disable=SC2016 # apt expands these
  uri=$(apt-get indextargets --no-release-info --format '$(RELEASE) $(COMPONENT) $(REPO_URI)' 'Created-By: Packages' 2>/dev/null |
    awk -v r="$1" '$1 == r && $2 == "main" && !found++ { print $3 }')
  # Debian's cloud images name a file that lists the mirrors.
  case $uri in mirror+file:*) uri=${uri#mirror+file:} uri=$(awk '/^https?:/ { print $1; exit }' "${uri%/}") ;; esac
  echo "${uri%/}"
}

# Sets MIRROR and SECURITY: from the environment, else from this machine's apt, else Debian's own.
find_mirrors() {
  local suite
  suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
  MIRROR=${MUSTER_DEBIAN_MIRROR:-} SECURITY=${MUSTER_SECURITY_MIRROR:-}
  if grep -qx ID=debian /etc/os-release; then
    MIRROR=${MIRROR:-$(apt_uri "$suite")} SECURITY=${SECURITY:-$(apt_uri "$suite-security")}
  fi
  MIRROR=${MIRROR:-http://deb.debian.org/debian} SECURITY=${SECURITY:-http://deb.debian.org/debian-security}
}

# unpack_packages SUITE DIRECTORY PACKAGE...: unpacks packages of any Debian suite without installing them.
unpack_packages() (
  suite=$1 into=$2 work=$2.apt
  shift 2
  find_mirrors
  rm -rf "$into" "$work"
  mkdir -p "$into" "$work/lists/partial"
  cd "$work"
  # A mirror's index of a suite in development can be past its expiry date. Signatures are still checked.
  echo "deb [signed-by=$KEYRING check-valid-until=no] $MIRROR $suite main" >sources.list
  options=(-q -o "Dir::Etc::sourcelist=$work/sources.list" -o Dir::Etc::sourceparts=- -o "Dir::State::lists=$work/lists"
    -o "Dir::Cache=$work" -o Dir::State::status=/dev/null -o APT::Sandbox::User=root -o Acquire::Retries=3
    -o Acquire::Languages=none -o Acquire::IndexTargets::deb::DEP-11::DefaultEnabled=false)
  apt-get "${options[@]}" update --error-on=any
  apt-get "${options[@]}" download "$@"
  for package in ./*.deb; do dpkg-deb -x "$package" "$into"; done
  rm -rf "$work"
)

is_image() { [[ " ${IMAGE_NAMES[*]} " == *" $1 "* ]]; }

folder_of() {
  if [ -f "$IMAGES/$1/Dockerfile" ]; then
    echo "$IMAGES/$1"
  else
    dirname "$(grep -l "^# variant: $1 " "$CLONE"/deploy/images/*/Dockerfile || echo "$CLONE/deploy/images/$1/Dockerfile")"
  fi
}

# dockerfile_of NAME: the line `# variant: NAME IMAGE ARGUMENT=DEFAULT...` changes the image's name and these defaults.
dockerfile_of() {
  local file
  file=$(folder_of "$1")/Dockerfile
  awk -v name="$1" '
    NR == FNR { if ($2 == "variant:" && $3 == name) { image = $4; for (i = 5; i <= NF; i++) { split($i, pair, "="); set[pair[1]] = $i } } next }
    /^# variant: / { next }
    /^# image: / && image { $3 = image }
    /^ARG [A-Z_]+=/ { split($2, pair, "="); if (pair[1] in set) $2 = set[pair[1]] }
    1' "$file" "$file"
}

# bases_of NAME: the base images that a recipe uses.
bases_of() {
  local text argument
  text=$(dockerfile_of "$1")
  sed -n 's/^ARG \([A-Z0-9_]*_IMAGE=\)/\1/p' <<<"$text" | while read -r argument; do
    [[ $text != *"\${${argument%%=*}}"* ]] || echo "${argument#*=}"
  done
}

# header NAME KEY: the value of the comment `# KEY: VALUE` in an image's Dockerfile.
header() { dockerfile_of "$1" | sed -n "s/^# $2: //p"; }

# name_of TAG: the recipe of deploy/images that builds this image.
name_of() {
  awk -v tag="$1" '$2 == "image:" && $3 == tag { n = split(FILENAME, path, "/"); print path[n - 1] }
    $2 == "variant:" && $4 == tag { print $3 }' "$CLONE"/deploy/images/*/Dockerfile | grep . || die "no recipe builds $1"
}

# parents_of NAME: one line ARGUMENT=RECIPE for each of Muster's images that a recipe builds on. They are the defaults
# `ARG ...PARENT...=muster/...`, and the comment `# parent: RECIPE` of a test image.
parents_of() {
  local pair
  header "$1" parent | sed 's/^/PARENT=/'
  for pair in $(dockerfile_of "$1" | sed -n 's|^ARG \([A-Z0-9_]*PARENT[A-Z0-9_]*=muster/\)|\1|p'); do
    echo "${pair%%=*}=$(name_of "${pair#*=}")"
  done
}

# ancestry_of NAME: the recipe, and all that it builds on.
ancestry_of() {
  local pair
  echo "$1"
  for pair in $(parents_of "$1") $(header "$1" base-for); do ancestry_of "${pair#*=}"; done
}

# context_files: the files of the recipe in the current directory, separated by NUL, without the caches of Python's tools.
context_files() { find . \( -name __pycache__ -o -name '.?*' \) -prune -o -type f -print0 | LC_ALL=C sort -z; }

# read_recipe NAME: sets TAG.
read_recipe() { TAG=$(header "$1" image); }

# recipe_hash NAME: 12 hex digits over the context and the recipes that it builds on.
recipe_hash() (
  below="$(parents_of "$1") $(header "$1" base-for)"
  cd "$(folder_of "$1")"
  { echo "$FORMAT"
    for recipe in $below; do recipe_hash "${recipe#*=}"; done
    context_files | xargs -0 sha256sum
    [ "$1" != writer ] || sha256sum <"$WRITER"; } | sha256sum | cut -c1-12
)

archive_of() { echo "$STORE/$1@$2.tar"; }

# missing_of NAME: prints why an image cannot be built, or nothing.
missing_of() {
  [ "$1" != writer ] || [ -f "$WRITER" ] || echo "no binary $WRITER (build it first, or set MUSTER_BIN_DIR)"
}
