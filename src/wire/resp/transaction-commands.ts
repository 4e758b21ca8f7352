/** MULTI, EXEC, DISCARD, WATCH and UNWATCH. The logic is in transaction.ts. */
import { revisionsOf } from './multi/watched-keys.ts'
import { describe, type OwnCommand, plain } from './own-command.ts'
import { Transaction } from './transaction.ts'
import { ok, RespError } from './values.ts'

const flags = 'noscript loading stale fast'
const of = (line: string, summary: string) => describe(`${line} ${flags}`, 'transactions', summary)

export const transactionCommands: readonly OwnCommand[] = [
  {
    info: of('multi 1 0 0 0', 'Starts a transaction'),
    run: client => {
      if (client.transaction !== null) throw new RespError('ERR MULTI calls can not be nested')
      client.transaction = new Transaction(client)
      return ok
    },
  },
  {
    info: of('exec 1 0 0 0', 'Runs the commands queued since MULTI'),
    run: client => {
      const { transaction, watched } = client
      if (transaction === null) throw new RespError('ERR EXEC without MULTI')
      client.transaction = null
      client.watched = new Map()
      return transaction.exec(watched)
    },
  },
  {
    info: of('discard 1 0 0 0', 'Discards the commands queued since MULTI'),
    run: client => {
      if (client.transaction === null) throw new RespError('ERR DISCARD without MULTI')
      client.transaction = null
      client.watched = new Map()
      return ok
    },
  },
  {
    info: of('watch -2 1 -1 1', 'Makes EXEC fail if any of these keys changes'),
    run: (client, keys) => {
      if (client.transaction !== null) throw new RespError('ERR WATCH inside MULTI is not allowed')
      client.dispatcher.checkRedirect(client, keys)
      const noted = async () => {
        const revisions = await revisionsOf(client, keys)
        // A key that is already watched keeps its first revision.
        client.watched = new Map([...revisions, ...client.watched])
        return ok
      }
      return noted()
    },
  },
  plain(of('unwatch 1 0 0 0', 'Stops watching all keys'), client => {
    client.watched = new Map()
    return ok
  }),
]
