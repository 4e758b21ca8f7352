import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { supportedLevel } from '../../../src/base/feature-levels.ts'
import { given } from '../../../src/core/commands/command.ts'
import { levelOf, thisRelease } from '../../../src/core/commands/machine/release.ts'
import { metaCommands } from '../../../src/core/metadata/commands.ts'

describe('this release', () => {
  it('supports the level of every command that it has', () => {
    for (const { name, since } of [...thisRelease.commands.values(), ...metaCommands.values()]) {
      const level = given(since, []) ?? 1
      assert.ok(level >= 1 && level <= supportedLevel, `${name} is of level ${level}`)
    }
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
})
