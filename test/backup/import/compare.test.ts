import assert from 'node:assert/strict'
import { it } from 'node:test'
import { keyDifferences } from '../../../src/backup/import/compare.ts'
import type { KeyReader } from '../../../src/backup/import/source.ts'
import { RemoteError } from '../../../src/base/errors.ts'

/** Reading a key whose value is an error fails. */
const readerOf = (values: Readonly<Record<string, string | Error>>): KeyReader => ({
  async *scan() {
    yield Object.keys(values).map(name => Buffer.from(name))
  },
  missing: async (_, names) => names.filter(name => !(String(name) in values)),
  async read(_, names, sink) {
    for (const key of names) {
      const value = values[String(key)]
      if (value instanceof Error) throw value
      if (value === undefined) continue
      const elements = [Buffer.from(value)]
      await sink.add({
        key,
        type: 'string',
        elements,
        expiresAtMs: null,
        bytes: 1,
        isFirst: true,
        isLast: true,
      })
    }
  },
  close() {},
})

it('a comparison names the keys that it cannot read, and compares the others', async () => {
  const source = readerOf({ a: '1', b: new RemoteError('DAMAGED_KEY', 'damaged'), c: '1', d: '1', e: '1' })
  const destination = readerOf({ a: '1', b: '1', c: '2', d: new RemoteError('REPLY_TOO_LARGE', 'too large') })
  const found: string[] = []
  for await (const { how, name, detail } of keyDifferences(
    source,
    destination,
    0,
    work => work(),
    () => {},
  ))
    found.push(`${how} ${name} ${detail ?? ''}`.trim())
  assert.deepEqual(found, [
    'different b a key that cannot be read: damaged',
    'different c the contents of the string',
    'different d a key that cannot be read: too large',
    'missing e',
  ])
})
