/** The parsers that scripts can reach: the compiler, cjson, cmsgpack, struct and format strings. */
import { toLatin1 } from '../../src/base/lib/bytes.ts'
import type { Prng } from '../../src/base/lib/prng.ts'
import { scriptCases } from '../core/commands/scripts/cases.ts'
import { ScriptedNode } from '../core/commands/scripts/harness.ts'
import type { Family } from './family.ts'

const pick = <Item>(random: Prng, items: ArrayLike<Item>) => items[random.below(items.length)]!

/** A script that parses ARGV[1], and the pieces that its inputs are made of. */
const parsers: readonly (readonly [script: string, pieces: readonly string[]])[] = [
  [
    'return cjson.encode(cjson.decode(ARGV[1]))',
    String.raw`[ [ ] ] { } , : " "a" "a": 1 -0.5 e9 0x f + . true null inf \ \n \u00e9 \ud83d \ude00`.split(
      ' ',
    ),
  ],
  [
    'return cmsgpack.pack(1, cmsgpack.unpack(ARGV[1]))',
    [...'\0\0\x01\x01\x7f\x81\x91\x92\xa1\xc0\xc3\xc4\xca\xcb\xcc\xcf\xd1\xd3\xd9\xdc\xde\xff'],
  ],
  [
    'return {struct.size(ARGV[1]), struct.pack(ARGV[1], 1, -2, 2^40, 4, 5, 6, 7, 8)}',
    [...'<>! bBhHlLTiIfdxcs01248'],
  ],
  [
    "return cjson.encode({struct.unpack(ARGV[1], '\\2abcdefg\\0hijklmnopq')})",
    [...'<>! bBhHlLTiIfdxcs01248'],
  ],
  ['return string.format(ARGV[1], 2^40, -7, 1.5)', '% % % %d d i x X o u s f - + # 0 5 12 .'.split(' ')],
]

/** Returns an EVAL that gives one of the libraries a random input. */
export function randomParse(random: Prng): string[] {
  const [script, pieces] = pick(random, parsers)
  return [
    'EVAL',
    script,
    '0',
    Array.from({ length: 1 + random.below(7) }, () => pick(random, pieces)).join(''),
  ]
}

function damagedScript(random: Prng): string[] {
  const [name, script = '', ...rest] = pick(random, scriptCases)
  const at = random.below(script.length + 1)
  return [
    name!,
    script.slice(0, at) + toLatin1(random.bytes(random.below(2))) + script.slice(at + random.below(3)),
    ...rest,
  ]
}

export const scriptFamilies: readonly Family[] = [
  {
    name: 'scripts',
    rejects: 'an error reply',
    share: 0.1,
    async open() {
      const node = new ScriptedNode()
      return {
        async run(random) {
          const reply = await node.call(random.below(20) === 0 ? damagedScript(random) : randomParse(random))
          node.shards[0]!.entries.fill(new Uint8Array(0), -1)
          return typeof reply === 'string' && reply.startsWith('-') ? 'rejected' : 'taken'
        },
      }
    },
  },
]
