/** The connection on which one master names its changed keys. */
import { importError, isError, RemoteError } from '../../../base/errors.ts'
import { RedisConnection } from './connection.ts'
import type { Master } from './keys.ts'
import { ErrorReply } from './replies.ts'

const channel = '__redis__:invalidate'
/** The shortest `timeout` after which Redis closes an idle connection is 1 s. */
const keepAliveMs = 400

/** `onNames` receives null after a flush. Returns a function that resolves once all earlier messages have arrived. */
export async function track(
  { endpoint, runId = '' }: Master,
  onNames: (names: readonly Buffer[] | null) => void,
  onFailure: (error: unknown) => void,
  signal: AbortSignal,
): Promise<() => Promise<void>> {
  const connection = await RedisConnection.open(endpoint, signal)
  if (!String(await connection.sendOne('INFO', 'server')).includes(runId))
    throw new RemoteError('NOT_READY', `${connection.address} has restarted, or is another server now`)
  const [hello] = await connection.send([['HELLO', '3']])
  const isResp2 = hello instanceof ErrorReply
  connection.listener = { onMessage: names => onNames(Array.isArray(names) ? names : null), onFailure }
  try {
    // In RESP2, messages reach only a subscriber, so the connection redirects them to itself.
    const redirect = isResp2 ? ['REDIRECT', String(await connection.sendOne('CLIENT', 'ID'))] : []
    await connection.sendOne('CLIENT', 'TRACKING', 'ON', ...redirect, 'BCAST')
  } catch (error) {
    if (!isError(error, 'IMPORT')) throw error
    const why = `--follow needs CLIENT TRACKING, which Redis has since 6.0 (${error.message})`
    throw importError(connection.address, why)
  }
  // In RESP3 this is optional. It protects the source, which limits its output buffers only for subscribers.
  const [subscribed] = await connection.send([['SUBSCRIBE', channel]])
  if (subscribed instanceof ErrorReply && isResp2) throw connection.rejection(subscribed)
  // Any reply is a milestone, such as the MISCONF of a server that cannot save, unless it comes from inside a long operation.
  const ping = async () => {
    const [reply] = await connection.send([['PING']])
    if (reply instanceof ErrorReply && ['BUSY', 'LOADING'].includes(reply.code))
      throw connection.rejection(reply)
  }
  if (subscribed instanceof ErrorReply) {
    const timer = setInterval(
      () => ping().catch(() => connection.hasFailed && clearInterval(timer)),
      keepAliveMs,
    )
    timer.unref()
  }
  // Redis sends the messages of one pass of its event loop after the replies, so only the second reply follows them all.
  return () => ping().then(ping)
}
