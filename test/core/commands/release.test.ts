import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { supportedLevel } from '../../../src/base/feature-levels.ts'
import { emptyBytes } from '../../../src/base/lib/bytes.ts'
import { levelOf, thisRelease } from '../../../src/core/commands/machine/release.ts'
import { metaCommands } from '../../../src/core/metadata/commands.ts'
import { rejectAbove } from '../../../src/core/metadata/feature-level.ts'

describe('this release', () => {
  it('supports the level of every command that it has', () => {
    for (const { name, since = 1 } of [...thisRelease.commands.values(), ...metaCommands.values()])
      assert.ok(since >= 1 && since <= supportedLevel, `${name} is of level ${since}`)
  })
})

describe('the level of an entry', () => {
  const command = thisRelease.commands.get('SET')!
  const table = new Map([
    ['OLD', command],
    ['NEW', { ...command, since: 3 }],
    ['NEWER', { ...command, since: 4 }],
  ])

  it('is that of its newest command', () => {
    assert.equal(levelOf([{ command: 'OLD' }], table), 1)
    assert.equal(levelOf([{ command: 'OLD' }, { command: 'NEW' }, { command: 'OLD' }], table), 3)
    assert.equal(levelOf([{ command: 'NEW' }, { command: 'NEWER' }], table), 4)
  })

  it('is 4 if it has more commands than earlier releases accepted', () => {
    const levels = [1_000, 1_001].map(count => levelOf(Array(count).fill({ command: 'OLD' }), table))
    assert.deepEqual(levels, [1, 4])
    assert.throws(() => rejectAbove({ level: 3, nodes: [] }, Array(1_001).fill({ command: 'OLD' }), table), {
      code: 'LEVEL_TOO_LOW',
      message: /a transaction of 1001 commands/,
    })
  })

  it('is 3 if it has more arguments than the first releases accepted', () => {
    const withArguments = (count: number) => [{ command: 'OLD', args: Array(count).fill(emptyBytes) }]
    assert.deepEqual(
      [20_001, 20_002].map(count => levelOf(withArguments(count), table)),
      [1, 3],
    )
  })
})
