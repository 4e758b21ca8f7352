/**
 * Runs all scripts in this folder. They cover the layers above Raft, which etcd's scripts do not: many groups in one
 * journal, what must be on disk before a message is sent, sessions and quarantine. The first lines of each *.txt say
 * what it shows. node-machine.ts defines the directives, or cluster-machine.ts for a script that starts with `boot`.
 *
 *   npm test -- test/core/raft/scripts/own/own.integration.test.ts
 *   npx tsx test/core/raft/scripts/own/own.integration.test.ts --rewrite     writes the actual output into the scripts; review the diff
 */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import { parse } from '../datadriven.ts'
import { ClusterMachine } from './cluster-machine.ts'
import { NodeMachine } from './node-machine.ts'
import { play } from './script.ts'

const folder = import.meta.dirname
/** Matches the output of a machine that failed, or whose replicas hold different rows. */
const failure = /^(error|violation|failed): /m
const isRewriting = process.argv.includes('--rewrite')
const names = readdirSync(folder)
  .filter(name => name.endsWith('.txt'))
  .sort()

describe('our own scripts', () => {
  it('exist', () => assert.ok(names.length >= 8, `${names.length} scripts`))

  for (const name of names)
    it(`run as written: ${name.slice(0, -'.txt'.length).replaceAll('-', ' ')}`, async () => {
      const path = join(folder, name)
      const text = readFileSync(path, 'utf8')
      const isCluster = parse(text)[0]?.name === 'boot'
      const happened = await play(text, isCluster ? new ClusterMachine() : new NodeMachine())
      if (isRewriting) writeFileSync(path, happened)
      else assert.deepEqual(happened.split('\n'), text.split('\n'))
      assert.doesNotMatch(happened, failure, 'never right, though it were written there')
    })
})

describe('a script', () => {
  const text = '# what it shows\nfirst\n7 a=(b,c)\n----\none\ntwo\n\n# more\nsecond\n----\nx\n'
  const responding = (...responses: readonly (() => string[])[]) => {
    const left = [...responses]
    return { run: async () => left.shift()!() }
  }

  it('is reproduced unchanged if its output matches', async () => {
    const first = () => ['one', 'two']
    assert.equal(
      await play(
        text,
        responding(first, () => ['x']),
      ),
      text,
    )
  })

  it('differs only where its output does not match', async () => {
    const first = () => ['one']
    const happened = await play(
      text,
      responding(first, () => []),
    )
    assert.equal(happened, text.replace('two\n', '').replace('\nx\n', '\nnothing\n'))
  })

  it('stops at a failure and reports it', async () => {
    const broken = () => {
      throw new Error('no such thing')
    }
    const happened = await play(text, responding(broken))
    assert.match(happened, failure)
    assert.ok(happened.includes('----\nerror: no such thing\n\n# more\nsecond\n----\nx\n'))
  })
})
