/** MULTI, EXEC, DISCARD, WATCH and UNWATCH. The logic is in transaction.ts. */
import { describe, type OwnCommand, plain } from './own-command.ts'
import { revisionsOf, Transaction } from './transaction.ts'
import { ok, RedisRefusal } from './values.ts'

const flags = 'noscript loading stale fast'
const of = (line: string, summary: string) => describe(`${line} ${flags}`, 'transactions', summary)

export const transactionCommands: readonly OwnCommand[] = [
  {
    info: of('multi 1 0 0 0', 'Begins a transaction'),
    run: conversation => {
      if (conversation.transaction !== null) throw new RedisRefusal('ERR MULTI calls can not be nested')
      conversation.transaction = new Transaction(conversation)
      return ok
    },
  },
  {
    info: of('exec 1 0 0 0', 'Runs the commands since MULTI'),
    run: conversation => {
      const { transaction, watched } = conversation
      if (transaction === null) throw new RedisRefusal('ERR EXEC without MULTI')
      conversation.transaction = null
      conversation.watched = new Map()
      return transaction.exec(watched)
    },
  },
  {
    info: of('discard 1 0 0 0', 'Forgets the commands since MULTI'),
    run: conversation => {
      if (conversation.transaction === null) throw new RedisRefusal('ERR DISCARD without MULTI')
      conversation.transaction = null
      conversation.watched = new Map()
      return ok
    },
  },
  {
    info: of('watch -2 1 -1 1', 'Lets EXEC run only if these keys have not changed'),
    run: (conversation, keys) => {
      if (conversation.transaction !== null) throw new RedisRefusal('ERR WATCH inside MULTI is not allowed')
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
  plain(of('unwatch 1 0 0 0', 'Forgets the keys of WATCH'), conversation => {
    conversation.watched = new Map()
    return ok
  }),
]
