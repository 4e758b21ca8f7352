import { featureLevels } from '../../../base/feature-levels.ts'
import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import { drawLimits } from '../../keyspace/draw-method.ts'
import type { Keys } from '../../keyspace/keys.ts'
import type { Choice } from '../../keyspace/types/choice.ts'
import type { Command } from '../command.ts'
import { rejectOptions, rejectSyntax } from './errors.ts'
import { int64Min, parseAmount } from './integer.ts'
import { checkReplyElements, ReplyBudget } from './replies.ts'

/** More choices than this cannot fit in a reply. */
const choicesMax = 2 ** 20 + 1
/** A choice costs about as much as reading this much of a row. */
const bytesPerChoice = 256
const pairsMax = (2n ** 63n - 1n) / 2n

/**
 * Defines how a draw runs. Only one replica can sample (keyspace/draw-method.ts), which `unbounded` ensures. The exception is the
 * piece of a transaction across shards: every replica runs it on the main thread, in increments.
 */
export function drawing(draws: NonNullable<Command['draws']>): Pick<Command, 'draws' | 'work' | 'run'> {
  const run: Command['run'] = (keyspace, args) => {
    const work = draws(keyspace, args)
    for (let next = work.next(); ; next = work.next()) {
      if (next.done === true) return next.value
      // Repeats from a small collection read no rows, so nothing else would move them off the main thread.
      keyspace.keys.meter?.read(drawLimits.incrementElementsMax * bytesPerChoice)
    }
  }
  return { draws, work: 'unbounded', run }
}

/** Checks `[count [word]]`. Throws NOT_INTEGER, SYNTAX. */
export function checkChoice([count, option]: readonly Bytes[], word: string): void {
  if (count !== undefined) readChoice(count)
  if (option === undefined) return
  if (toLatin1(option).toUpperCase() !== word) rejectSyntax(`expected ${word}`)
  // Each choice takes two elements of the reply.
  const amount = parseAmount(count!)
  if (amount > pairsMax || amount < -pairsMax) rejectOptions('value is out of range')
}

/**
 * Parses the count of SRANDMEMBER, HRANDFIELD and ZRANDMEMBER. A negative count allows repeats. Throws NOT_INTEGER,
 * SYNTAX.
 */
export function readChoice(text: Bytes): Choice {
  const amount = parseAmount(text)
  if (amount === int64Min)
    rejectOptions(`value is out of range, value must between ${-(2n ** 63n - 1n)} and ${2n ** 63n - 1n}`)
  const count = amount < 0n ? -amount : amount
  return { count: Number(count > choicesMax ? choicesMax : count), mayRepeat: amount < 0n }
}

/** Like `readChoice`, but rejects too many repeats from a collection of `size` before choosing them. Throws REPLY_TOO_LARGE. */
export function readFittingChoice(text: Bytes, { level, limits }: Keys, size: () => number): Choice {
  const choice = readChoice(text)
  if (level >= featureLevels.orderedChoices && choice.mayRepeat && size() > 0)
    checkReplyElements(choice.count, limits.replyBytesMax, 'ask for fewer')
  return { ...choice, budget: budgetOf(level, 'ask for fewer', limits) }
}

/** Returns the `budget` of a choice. Below level 10 there is none, because a script pays for each row that a draw reads. */
export function budgetOf(
  level: number,
  ...args: ConstructorParameters<typeof ReplyBudget>
): Choice['budget'] {
  return level >= featureLevels.givenDraws ? () => new ReplyBudget(...args) : undefined
}
