/**
 * A command that fails after it has written must leave nothing behind. XDEL is such a command: it deletes the entries that
 * it is given until it meets an invalid ID.
 */
import { textOf } from '../client.ts'
import { repliesIn, type Scene, together, type Words } from './scene.ts'

interface Case {
  /** The shard of a counter that the call increments after the failure. The stream is in shard `streamShard`. */
  readonly counterShard: number
  readonly streamShard: number
  /** Whether the call adds the stream's second entry itself, so that XDEL overwrites rows that are not yet committed. */
  readonly addsEntry: boolean
  readonly form: 'KEY.EXEC' | 'ATOMIC' | 'EVAL'
}

/** In one shard, in a prepared piece, and in the piece of the primary shard. */
const shardPairs = [
  { streamShard: 0, counterShard: 0 },
  { streamShard: 0, counterShard: 1 },
  { streamShard: 1, counterShard: 0 },
]

const cases: readonly Case[] = (['KEY.EXEC', 'ATOMIC', 'EVAL'] as const).flatMap(form =>
  shardPairs.flatMap(shards => [false, true].map(addsEntry => ({ form, addsEntry, ...shards }))),
)

const script = `if ARGV[1] == 'true' then redis.call('xadd', KEYS[1], '2-1', 'f', 'v') end
  redis.pcall('xdel', KEYS[1], '1-1', '2-1', 'invalid')
  redis.call('incr', KEYS[2])
  return redis.call('xlen', KEYS[1])`

/** Returns what went wrong, or null. */
export async function failAfterWriting(scene: Scene): Promise<string | null> {
  for (const [i, each] of cases.entries()) {
    const wrong = await play(scene, each, i)
    if (wrong !== null) return `a failed XDEL in ${JSON.stringify(each)}: ${wrong}`
  }
  return null
}

async function play({ key, run }: Scene, each: Case, number: number): Promise<string | null> {
  const { form, addsEntry } = each
  const stream = key(each.streamShard, `stream${number}`)
  const counter = key(each.counterShard, `count${number}`)
  const add = (id: string): Words => ['XADD', stream, id, 'f', 'v']
  for (const id of addsEntry ? ['1-1'] : ['1-1', '2-1'])
    if ((await run(...add(id))).outcome !== 'done') return null

  const commands: Words[] = [
    ...(addsEntry ? [add('2-1')] : []),
    ['XDEL', stream, '1-1', '2-1', 'invalid'],
    ['INCR', counter],
    ['XLEN', stream],
  ]
  const sent = await (form === 'EVAL'
    ? run('EVAL', script, '2', stream, counter, String(addsEntry))
    : run(...together(form, commands)))
  if (sent.outcome === 'done') {
    if (form === 'ATOMIC') return 'the transaction committed'
    const length = form === 'EVAL' ? sent.text : textOf(repliesIn(sent).at(-1)!)
    if (length !== '2') return `the next command saw ${length} entries`
  } else if (sent.outcome !== 'rejected') return null

  const isApplied = sent.outcome === 'done'
  const expected = [isApplied || !addsEntry ? 2 : 1, isApplied ? '1' : null]
  const [range, count] = repliesIn(
    await run(
      ...together('ATOMIC', [
        ['XRANGE', stream, '-', '+'],
        ['GET', counter],
      ]),
    ),
  )
  if (range === undefined || count === undefined) return null
  const found = [textOf(range)!.match(/\d-1/g)?.length ?? 0, textOf(count)]
  return String(found) === String(expected)
    ? null
    : `the entries and the counter are ${found}, not ${expected}`
}
