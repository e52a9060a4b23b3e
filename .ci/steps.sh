# Shared by run and full.
set -euo pipefail
cd "$(dirname "$0")/.."
export CARGO_TERM_COLOR=never
# Each crate is built once, so incremental state would only cost time.
export CARGO_INCREMENTAL=0
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
tools=$PWD/.ci/.cache

# step TITLE COMMAND...: runs the command, and prints its exit code and time.
step() {
    local title=$1 started=$SECONDS code=0
    shift
    echo "== $title"
    "$@" || code=$?
    echo "== $title: exit code $code after $((SECONDS - started)) s"
    return $code
}
