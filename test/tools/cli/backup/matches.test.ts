import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Matches } from '../../../../src/tools/cli/backup/matches.ts'

describe('a part of a selection that matches nothing', () => {
  const rows: [Partial<ConstructorParameters<typeof Matches>[0]>, RegExp][] = [
    [
      { prefixes: ['user:', ''], excluded: ['job:'], streams: ['orders'], databases: [0], hasKeys: true },
      /^$/,
    ],
    [{ prefixes: ['user:', 'user:*'] }, /^error --prefix "user:\*" matches no key: .*try --prefix 'user:'$/],
    [{ excluded: ['job:*'] }, /^error --exclude "job:\*" .*try --exclude 'job:'$/],
    [{ prefixes: ['user:,job:'] }, /^warning .*repeat --prefix/],
    [{ prefixes: ["'user:'"] }, /^warning .*quotes/],
    [{ prefixes: ['User:'] }, /^warning .*case$/],
    [{ prefixes: ['job:'], databases: [0] }, /^warning .*database 3 has such keys$/],
    [{ prefixes: ['user:1'], excluded: ['user:'] }, /^warning .*--exclude covers/],
    [{ excluded: ['user:', 'job:'] }, /^warning --exclude leaves no key$/],
    [{ databases: [1] }, /^warning --database 1 .*in database 0, 3$/],
    [{ streams: ['Orders'] }, /^warning .*did you mean orders\?$/],
    [{ streams: ['payments'] }, /^warning .*the source has orders$/],
    [{ streams: ['ord*'] }, /^error .*not a pattern$/],
  ]
  for (const [selection, expected] of rows)
    it(`is found and explained in ${JSON.stringify(selection)}`, () => {
      const matches = new Matches({ prefixes: [], streams: [], ...selection })
      matches.onKey(Buffer.from('user:1'), 0)
      matches.onKey(Buffer.from('job:1'), 3)
      matches.onStream('orders')
      const lines = matches.unmatched().map(({ text, isError }) => `${isError ? 'error' : 'warning'} ${text}`)
      assert.match(lines.join('\n'), expected)
    })

  it('is not one with a * that a key has', () => {
    const matches = new Matches({ prefixes: ['a*'], streams: [] })
    matches.onKey(Buffer.from('a*b'), 0)
    assert.deepEqual(matches.unmatched(), [])
  })
})
