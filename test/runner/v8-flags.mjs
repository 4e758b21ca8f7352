/**
 * V8's flags for processes that run for a few seconds: test files, and the nodes that they start. In that time, the
 * optimizing compilers cost a sixth of all CPU time and gain little, so they start later than usual. The young generation
 * has the size that the program's shebang line sets.
 */
const compileLater = process.version.startsWith('v20.')
  ? '--interrupt-budget=400000'
  : '--invocation-count-for-turbofan=9000'

export const shortRunFlags = ['--max-semi-space-size=64', '--min-semi-space-size=16', compileLater]

/** Unit tests run each path briefly and many of them again later, so inlining and discarding bytecode do not repay their cost. */
export const unitFlags = ['--no-flush-bytecode', '--no-turbo-inlining']
