# What the scripts in this folder have in common. They source this file.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export CARGO_TERM_COLOR=never
# Each story of the simulator also runs with the model of Kafka's controllers.
export RINGLOG_BOTH_CONTROLLERS=1
# Tools that Debian does not have are installed here.
tools=$PWD/perf/cache/tools
export PATH=$tools/bin:$PATH

# Runs a command, and says how long it took.
step() {
    local began=$SECONDS
    echo "=== $*"
    "$@" || return
    echo "=== $((SECONDS - began)) s: $*"
}

# The names of the tests whose reason to be ignored begins with the pattern $1.
tests_ignored_as() {
    grep -rhE --include='*.rs' -A1 "#\[ignore = \"($1)" broker loadgen shard storage wire |
        sed -n 's/^ *fn \([a-z0-9_]*\)(.*/\1/p'
}
# `cargo test` leaves these tests out, because each takes over a second of CPU time.
mapfile -t longer_tests < <(tests_ignored_as 'takes seconds')
# The tests in real control groups need a machine that lets root make those of version 1.
impossible_tests=()
[[ -w /sys/fs/cgroup/memory && -w /sys/fs/cgroup/cpu ]] || impossible_tests=(--skip container_limits::)

missing=()

# need PACKAGE COMMAND...: notes a Debian package for install_missing, unless the command succeeds.
need() {
    local package=$1
    shift
    "$@" >/dev/null 2>&1 || missing+=("$package")
}

install_missing() {
    ((${#missing[@]})) || return 0
    export DEBIAN_FRONTEND=noninteractive
    step apt-get update -qq
    step apt-get install -qq --yes --no-install-recommends "${missing[@]}"
    missing=()
}

# require NAME VERSION COMMAND...: stops unless the command prints this version or a later one.
# It is for the languages' tools, whose Debian packages are too old.
require() {
    local name=$1 wanted=$2 found=none pattern='(^v| |go)([0-9]+(\.[0-9]+)?)'
    shift 2
    if [[ $("$@") =~ $pattern ]]; then
        found=${BASH_REMATCH[2]}
        printf '%s\n' "$wanted" "$found" | sort --version-sort --check=quiet && return
    fi
    echo "Put $name $wanted or newer on the PATH. The version there is: $found" >&2
    exit 1
}

require_node() { require Node.js 26 node --version; }

# A newer Python does not do, because the clients' codec lz4 has no wheel for 3.15.
require_python() {
    local wanted
    wanted=$(<.python-version)
    [[ $(python3 --version) != "Python $wanted".* ]] || return 0
    echo "Put Python $wanted first on the PATH, as python3. pyenv does that by itself, once it has that version." >&2
    exit 1
}

install_compiler() {
    need build-essential cc --version
    need build-essential make --version
    need git git --version
    install_missing
}

# What the suites with real processes need, apart from the Go and JavaScript clients.
install_suite_tools() {
    require "a JDK of version" 25 javac -version
    require Maven 3.10 mvn --batch-mode --version
    require_python
    install_compiler
    need curl curl --version
    need kcat kcat -V
    need openssl openssl version
    need procps pkill --version
    # Debian's own Python runs the old client of requirements-cluster.txt.
    need python3-venv /usr/bin/python3 -c 'import ensurepip'
    need strace strace -V
    need gdb gdb --version
    need faketime faketime --version
    need util-linux setpriv --version
    need iproute2 ip -V
    need nftables nft --version
    need e2fsprogs mkfs.ext4 -V
    need xfsprogs mkfs.xfs -V
    install_missing
}

# What the tests of the console need.
install_browser() {
    require_node
    need chromium chromium --version
    install_missing
    step npm ci --prefix broker/tests/browser
}

# conda-forge has a build of cargo-deny. Building it with cargo takes about five minutes.
install_cargo_deny() {
    command -v cargo-deny >/dev/null && return
    if command -v micromamba >/dev/null &&
        step micromamba create --quiet --yes --prefix "$tools/conda" -c conda-forge cargo-deny; then
        mkdir -p "$tools/bin"
        ln -sf "$tools/conda/bin/cargo-deny" "$tools/bin/cargo-deny"
    fi
    command -v cargo-deny >/dev/null || step cargo install --locked --debug --root "$tools" cargo-deny
}

require_go_and_node() {
    require Go 1.27 go version
    require_node
}

# The commit of the last release, from which the upgrade is tested. This is version 0.6.0.
last_release=${RINGLOG_UPGRADE_FROM:-2587cee9f1be}
old_version=(--from "$last_release")
[[ ! -f $last_release ]] || old_version=(--old "$last_release")

# The long suites with real processes run on a release build.
prepare_suites() {
    install_suite_tools
    step cargo build --release --locked
    step cargo build --locked --package ringlog-acceptance
}
acceptance() { target/debug/acceptance "$@"; }

# Runs the calling script's functions part_NAME, either all or those that the arguments name. The
# function `prepare` runs first, if there is one. Each run draws a new $seed. The part that
# $background_part names runs beside the later ones, with the CPU time that they leave.
run_parts() {
    local part parts failed=() background=
    mapfile -t parts < <(sed -n 's/^part_\(.*\)() {$/\1/p' ".ci/${0##*/}")
    if [[ ${1-} == --list ]]; then
        printf '%s\n' "${parts[@]}"
        return
    fi
    (($#)) || set -- "${parts[@]}"
    for part in "$@"; do
        declare -F "part_$part" >/dev/null || { echo "There is no part '$part'. The parts are: ${parts[*]}" >&2; return 2; }
    done
    seed=${RINGLOG_FIRST_SEED:-$SRANDOM}
    export RINGLOG_FIRST_SEED=$seed
    echo "=== To repeat these seeds, set RINGLOG_FIRST_SEED=$seed"
    if declare -F prepare >/dev/null; then prepare; fi
    for part in "$@"; do
        # A part ends at its first failure, and the others still run. Bash would ignore `set -e` in
        # a subshell on the left of `||`.
        set +e
        if [[ $part == "${background_part-}" ]] && (($# > 1)); then
            (set -e; renice -n 19 -p $BASHPID; "part_$part") >"target/$part.log" 2>&1 &
            background=$!
        else
            (set -e; "part_$part")
            (($? == 0)) || failed+=("$part")
        fi
        set -e
    done
    if [[ -n $background ]]; then
        wait "$background" || failed+=("$background_part")
        cat "target/$background_part.log"
    fi
    if ((${#failed[@]})); then
        echo "Some parts failed. Repeat them with: RINGLOG_FIRST_SEED=$seed $0 ${failed[*]}" >&2
        return 1
    fi
    echo "These parts passed in $((SECONDS / 60)) minutes: $*"
}
