import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { type PlainPop, parseBlockingPop } from '../../../../src/base/api/pubsub/blocking-pops.ts'
import { fromLatin1, toLatin1 } from '../../../../src/base/lib/bytes.ts'

const lineOf = ({ command, args }: PlainPop) => [command, ...args.map(toLatin1)].join(' ')

/** Returns the keys, the timeout, the non-blocking pop and that pop for the last key, or else the error. */
function split(line: string): string {
  const [name, ...args] = line.split(' ')
  const pop = parseBlockingPop(name!, args.map(fromLatin1))
  if ('problem' in pop) return pop.problem === 'arity' ? 'arity' : pop.text
  const single = pop.keys.slice(-1).map(key => lineOf(pop.plainFor(key)))
  return [pop.keys.map(toLatin1).join(), pop.waitMs, lineOf(pop.plain), ...single].join(' | ')
}

describe('parseBlockingPop', () => {
  for (const [line, expected] of [
    ['BLPOP a b 1.5', 'a,b | 1500 | LMPOP 2 a b LEFT | LMPOP 1 b LEFT'],
    ['BZPOPMAX a 1e-7', 'a | 1 | ZMPOP 1 a MAX | ZMPOP 1 a MAX'],
    ['BLMPOP 0 2 a b RIGHT COUNT 3', 'a,b | 0 | LMPOP 2 a b RIGHT COUNT 3 | LMPOP 1 b RIGHT COUNT 3'],
    ['BLMOVE a b LEFT RIGHT 2', 'a | 2000 | LMOVE a b LEFT RIGHT | LMOVE a b LEFT RIGHT'],
    ['BLMPOP 0 2 a LEFT', ' | 0 | LMPOP 2 a LEFT'],
    ['BLPOP a', 'arity'],
    ['BRPOPLPUSH a b c 0', 'arity'],
    ['BLPOP a -1', 'timeout is negative'],
    ['BLPOP a 0x1', 'timeout is not a float or out of range'],
    ['BLPOP a 1e9', 'timeout is out of range'],
  ] as const)
    it(`reads ${line}`, () => assert.equal(split(line), expected))

  it('omits only the keys after the one that has an element', () => {
    const pop = parseBlockingPop('BLMPOP', '0 3 a b c LEFT COUNT 2'.split(' ').map(fromLatin1))
    assert.ok('keys' in pop)
    assert.deepEqual(
      [...['a', 'b'].map(fromLatin1), undefined].map(last => lineOf(pop.plainThrough(last))),
      ['LMPOP 1 a LEFT COUNT 2', 'LMPOP 2 a b LEFT COUNT 2', 'LMPOP 3 a b c LEFT COUNT 2'],
    )
  })
})
