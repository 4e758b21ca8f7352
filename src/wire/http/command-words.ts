/** Converts the commands of a JSON body, each a line or a list of words, to arguments. */
import { bytesOfJson, unpairedSurrogate } from '../../base/api/json/bytes.ts'
import { numberText } from '../../base/api/json/parse.ts'
import { invalid } from '../../base/errors.ts'
import { toUtf8 } from '../../base/lib/bytes.ts'
import type { Clock } from '../../base/lib/clock.ts'
import { incrementItems, mapWithPauses, type Pausable } from '../../base/lib/pausable.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'
import { UnfinishedLine, visitWords } from '../../base/lib/words.ts'
import type { Operation } from '../../core/commands/machine/envelope.ts'
import { requireRedisForm } from '../../core/commands/redis/call.ts'
import { tooMany } from '../../core/commands/table.ts'
import { commandLimits } from '../../core/keyspace/limits.ts'
import type { IncomingRequest } from './exchange.ts'

/** The memory that an argument holds besides its bytes. */
const argumentOverheadBytes = 96
const parsing = 'parsing a command'

export interface GivenCommand {
  readonly given: unknown
  /** Names it in an error. */
  readonly where: string
}

/** `accepted` describes a valid command. Throws INVALID_ARGUMENT, and what `requireRedisForm` throws. */
export async function commandsOf(
  request: IncomingRequest,
  commands: readonly GivenCommand[],
  accepted: string,
  clock: Clock,
): Promise<Operation[]> {
  const budget = turnBudgetOf(clock)
  const { lists, count } = await budget.run(parsing, split(commands, accepted))
  // Short arguments take fifty times the memory of their text.
  if (count > incrementItems) await request.reserve(count * argumentOverheadBytes)
  return budget.run(parsing, converted(commands, lists, accepted))
}

/** Returns the words of each command, and the number of all their arguments. Only the permitted number is kept. */
function* split(
  commands: readonly GivenCommand[],
  accepted: string,
): Pausable<{ readonly lists: readonly unknown[][]; readonly count: number }> {
  const { argumentsMax } = commandLimits
  const lists: unknown[][] = []
  let count = 0
  for (const { given, where } of commands) {
    if (lists.length > 0) yield
    const words: unknown[] = Array.isArray(given) ? given : []
    count += words.length - 1
    try {
      if (typeof given === 'string')
        yield* visitWords(given, word => ++count <= argumentsMax && words.push(word))
    } catch (error) {
      if (error instanceof UnfinishedLine)
        throw invalid(where, `a complete line, but it has ${error.message}`)
      throw error
    }
    if (words.length === 0 && count <= argumentsMax) throw invalid(where, accepted)
    lists.push(words)
  }
  if (count > argumentsMax) throw tooMany('arguments', count, argumentsMax)
  return { lists, count }
}

function* converted(
  commands: readonly GivenCommand[],
  lists: readonly unknown[][],
  accepted: string,
): Pausable<Operation[]> {
  const operations: Operation[] = []
  for (const [i, { where }] of commands.entries()) {
    if (i > 0) yield
    const args = yield* mapWithPauses(lists[i]!, (word, index) => {
      const bytes = bytesOfJson(numberText(word) ?? word)
      if (bytes !== null) return bytes
      throw invalid(
        typeof word === 'string' ? `${where} (word ${index + 1} ${unpairedSurrogate})` : where,
        accepted,
      )
    })
    const command = toUtf8(args.shift()!)
    requireRedisForm(command, args)
    operations.push({ command, args })
  }
  return operations
}
