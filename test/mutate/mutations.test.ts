import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import { applyMutation } from './apply.ts'
import { mutations } from './mutations.ts'
import { readSeeds, sample, seedsUntilCaught } from './seeds.ts'

const root = join(import.meta.dirname, '../..')

describe('the mutations', () => {
  it('are at least 30, each under its own name', () => {
    assert.ok(mutations.length >= 30)
    assert.equal(new Set(mutations.map(({ name }) => name)).size, mutations.length)
  })

  it('include every name in seeds.json', () => {
    const names = new Set(mutations.map(({ name }) => name))
    assert.deepEqual(
      Object.keys(readSeeds()).filter(name => !names.has(name)),
      [],
    )
  })

  it('are sampled by key: the same key gives the same ones, and all are quick to catch', () => {
    const seeds = readSeeds()
    const chosen = (key: string) => sample(mutations, seeds, 3, key).map(({ name }) => name)
    assert.equal(chosen('a').length, 3)
    assert.deepEqual(chosen('a'), chosen('a'))
    assert.notDeepEqual(chosen('a'), chosen('b'))
    for (const each of sample(mutations, seeds, 3, 'a'))
      assert.ok(seedsUntilCaught(each, seeds) <= 5, each.name)
  })

  for (const mutation of mutations) {
    it(`${mutation.name} fits the source: its text stands once, and the change is one line`, () => {
      const before = readFileSync(join(root, mutation.file), 'utf8')
      const after = applyMutation(mutation, before)
      assert.notEqual(after, before)
      assert.ok(
        !mutation.replace.trim().includes('\n') ||
          mutation.replace.split('\n').length <= mutation.find.split('\n').length,
      )
    })
  }
})
