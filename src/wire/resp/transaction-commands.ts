/** MULTI, EXEC, DISCARD, WATCH and UNWATCH. The logic is in transaction.ts. */
import { WatchSet } from './multi/watch-set.ts'
import { tokensOf } from './multi/watched-keys.ts'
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
      client.watched = new WatchSet()
      return transaction.exec(watched)
    },
  },
  {
    info: of('discard 1 0 0 0', 'Discards the commands queued since MULTI'),
    run: client => {
      if (client.transaction === null) throw new RespError('ERR DISCARD without MULTI')
      client.transaction = null
      client.watched = new WatchSet()
      return ok
    },
  },
  {
    info: of('watch -2 1 -1 1', 'Makes EXEC fail if any of these keys changes'),
    run: (client, keys) => {
      if (client.transaction !== null) throw new RespError('ERR WATCH inside MULTI is not allowed')
      client.dispatcher.checkRedirect(client, keys)
      return client.watched.add(client.database, keys, added => tokensOf(client, added)).then(() => ok)
    },
  },
  plain(of('unwatch 1 0 0 0', 'Stops watching all keys'), client => {
    client.watched = new WatchSet()
    return ok
  }),
]
