// The path of the binary in this platform's package, or null if that package is not installed.
try {
  module.exports = require.resolve(`@chronik-dev/${process.platform}-${process.arch}/chronik-dev`);
} catch {
  module.exports = null;
}
