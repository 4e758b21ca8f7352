/**
 * A log entry is permanent, and during an upgrade two releases apply it side by side. So this release must compute the
 * replies and rows that the release of the entry's feature level has recorded (record.ts). Never record again to make
 * this test pass: make the change depend on a new feature level.
 */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import { isError } from '../../../src/base/errors.ts'
import { featureLevels, supportedLevel } from '../../../src/base/feature-levels.ts'
import { StateMachine } from '../../../src/core/commands/machine/machine.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { MemoryRows } from '../../../src/core/keyspace/rows/memory-rows.ts'
import { metaCommands } from '../../../src/core/metadata/commands.ts'
import { type RecordedHistory, readRecorded, recordedLevels, replay } from './replay.ts'

type Feature = keyof typeof featureLevels

const build = { StateMachine, MemoryRows, commands, metaCommands }
const recorded = new Map(recordedLevels().map(level => [level, readRecorded(level)]))

/** Describes the first entry that this release applies differently, or returns null. */
function differenceIn({ name, isMeta, entries }: RecordedHistory): string | null {
  const log = entries.map(([term, data]) => ({ term, data: Buffer.from(data, 'base64') }))
  let at = 0
  for (const { result, digests } of replay(build, isMeta, log)) {
    const [, , resultDigest, rowsDigest] = entries[at]!
    const entry = JSON.stringify(log[at++]!.data.toString('latin1', 0, 120))
    const where = `${name}, entry ${at} (${entry})`
    if (digests[0] !== resultDigest) return `${where} now has the result ${result.slice(0, 200)}`
    if (digests[1] !== rowsDigest) return `${where} now leaves other rows`
  }
  return null
}

/** The features whose level the state machine compares with that of an entry. */
function comparedFeatures(): Set<Feature> {
  const core = join(import.meta.dirname, '../../../src/core')
  const files = readdirSync(core, { recursive: true, encoding: 'utf8' }).filter(name => name.endsWith('.ts'))
  const source = files.map(name => readFileSync(join(core, name), 'utf8')).join('\n')
  return new Set(Array.from(source.matchAll(/ (?:>=|<) featureLevels\.(\w+)/g), match => match[1] as Feature))
}

/** The features that need no history of their own, and why. */
const exempt: Partial<Record<Feature, string>> = {
  batches: 'it only rejects entries that no release writes',
  blindPieces: 'it only omits a run that changes nothing',
  databases: 'it only rejects entries that no release writes',
  imageKinds: 'it only matters for a partition that an image has loaded, and images have no recorded history',
}

describe('the entries of earlier releases', () => {
  for (const [level, histories] of recorded)
    it(`have the results and rows that the release of level ${level} recorded`, () => {
      assert.deepEqual(histories.map(differenceIn).filter(Boolean), [])
    })

  it('are recorded for every level below the current one', () => {
    for (let level = 2; level < supportedLevel; level++) assert.ok(recorded.has(level), `level ${level}`)
  })

  it('notice when a released feature is applied to entries of the level before it', () => {
    const levels: Record<Feature, number> = featureLevels
    const unnoticed = [...comparedFeatures()].filter(feature => {
      const since = levels[feature]
      if (!recorded.has(since) || feature in exempt) return false
      // The feature's own release may have recorded the entries of the level before it.
      const histories = [since - 1, since].flatMap(level => recorded.get(level) ?? [])
      const history = histories.find(({ name }) => name === feature)
      levels[feature] = 0
      try {
        return history === undefined || differenceIn(history) === null
      } catch (error) {
        // The feature changes how entries are encoded.
        if (isError(error, 'CORRUPT')) return false
        throw error
      } finally {
        levels[feature] = since
      }
    })
    assert.deepEqual(unnoticed, [])
  })
})
