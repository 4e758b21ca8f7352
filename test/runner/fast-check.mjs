/**
 * What tests get when they import `fast-check` (see bundle.mjs): the library with one seed for all properties, so that a
 * run is repeatable. TEST_SEED overrides the seed, and fast-check prints it with every failure.
 */
import * as fc from 'fast-check'

const defaultSeed = 1
/** A run of a tier without `--full` takes this share of a property's runs, but at least `shortRunsMin`. */
const shortShare = 0.1
const shortRunsMin = 20
const libraryDefaultRuns = 100

fc.configureGlobal({ seed: Number(process.env.TEST_SEED || defaultSeed) })

function assert(property, parameters = {}) {
  if (process.env.TEST_PROPERTIES !== 'short') return fc.assert(property, parameters)
  const full = parameters.numRuns ?? libraryDefaultRuns
  const numRuns = Math.min(full, Math.max(shortRunsMin, Math.ceil(full * shortShare)))
  return fc.assert(property, { ...parameters, numRuns })
}

export default { ...fc, assert }
