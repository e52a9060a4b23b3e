#!/bin/sh
# The `chronik-dev` command of the npm package. It is a shell script because of `exec`: signals,
# SIGKILL included, must reach the supervisor itself, and exactly once.
binary=$(node -p 'require(path.join(fs.realpathSync(process.argv[1]), "../binary.js")) ?? ""' "$0") || exit
if [ -z "$binary" ]; then
    echo "error: the chronik-dev binary for this platform is not installed" >&2
    echo "hint: also install the package chronik-dev-$(node -p 'process.platform + "-" + process.arch')-VERSION.tgz" >&2
    exit 5
fi
exec "$binary" "$@"
