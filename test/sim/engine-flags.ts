const hasMaglev = Number.parseInt(process.versions.node, 10) >= 24

/** The flags of a process that runs many seeds. They do not change a run. */
export const engineFlags = [
  // Most objects of a simulation live for one event.
  '--max-semi-space-size=64',
  '--min-semi-space-size=16',
  // No function takes more than 2% of the time, and each seed takes new paths, so V8 optimizes thousands of functions again
  // and again. Its best compiler repays that only for functions that are called ten times as often as it usually requires.
  hasMaglev ? '--invocation-count-for-turbofan=30000' : '--no-turbo-inlining',
  '--no-flush-bytecode',
]
