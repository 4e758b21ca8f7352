/** MULTI, EXEC, DISCARD, WATCH and UNWATCH. The logic is in transaction.ts. */
import { describe, type OwnCommand, plain } from './own-command.ts'
import { revisionsOf, Transaction } from './transaction.ts'
import { ok, RespError } from './values.ts'

const flags = 'noscript loading stale fast'
const of = (line: string, summary: string) => describe(`${line} ${flags}`, 'transactions', summary)

export const transactionCommands: readonly OwnCommand[] = [
  {
    info: of('multi 1 0 0 0', 'Starts a transaction'),
    run: conversation => {
      if (conversation.transaction !== null) throw new RespError('ERR MULTI calls can not be nested')
      conversation.transaction = new Transaction(conversation)
      return ok
    },
  },
  {
    info: of('exec 1 0 0 0', 'Runs the commands queued since MULTI'),
    run: conversation => {
      const { transaction, watched } = conversation
      if (transaction === null) throw new RespError('ERR EXEC without MULTI')
      conversation.transaction = null
      conversation.watched = new Map()
      return transaction.exec(watched)
    },
  },
  {
    info: of('discard 1 0 0 0', 'Discards the commands queued since MULTI'),
    run: conversation => {
      if (conversation.transaction === null) throw new RespError('ERR DISCARD without MULTI')
      conversation.transaction = null
      conversation.watched = new Map()
      return ok
    },
  },
  {
    info: of('watch -2 1 -1 1', 'Makes EXEC fail if any of these keys changes'),
    run: (conversation, keys) => {
      if (conversation.transaction !== null) throw new RespError('ERR WATCH inside MULTI is not allowed')
      conversation.dispatcher.checkPlace(conversation, keys)
      const noted = async () => {
        const revisions = await revisionsOf(conversation, keys)
        // A key that is already watched keeps its first revision.
        conversation.watched = new Map([...revisions, ...conversation.watched])
        return ok
      }
      return noted()
    },
  },
  plain(of('unwatch 1 0 0 0', 'Stops watching all keys'), conversation => {
    conversation.watched = new Map()
    return ok
  }),
]
