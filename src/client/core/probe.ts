/**
 * Explains why a node cannot be reached. gRPC reports only that there is no connection, so this connects directly to
 * find out whether the port is wrong, the name is unknown, or only one side uses TLS.
 */
import { connect } from 'node:net'
import { splitAddress } from '../../base/net/address.ts'
import type { Certificates } from '../../base/net/tls/certificates.ts'
import { tlsProblem } from '../../base/net/tls/problem.ts'

const probeMsMax = 1_000

const words: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'connection refused: nothing is listening on this port',
  ENOTFOUND: 'no such host',
  EAI_AGAIN: 'the host name could not be resolved',
  EHOSTUNREACH: 'no route to the host',
  ENETUNREACH: 'no route to the network',
}

export interface ConnectFailure {
  readonly address: string
  readonly text: string
  /** True if the host name could not be resolved. */
  readonly isName: boolean
  /** If TLS is the cause, the message of `tlsProblem`, including its advice for the CLI. */
  readonly tls: string | null
}

export async function probe(address: string, tls: Certificates | null): Promise<ConnectFailure> {
  const { host, port } = splitAddress(address)
  const found = { address, isName: false, tls: null }
  const rejection = await new Promise<NodeJS.ErrnoException | null>(resolve => {
    const socket = connect({ host, port })
    const end = (reason: NodeJS.ErrnoException | null) => {
      clearTimeout(timer)
      socket.destroy()
      resolve(reason)
    }
    const timer = setTimeout(() => end(new Error(`no connection within ${probeMsMax} ms`)), probeMsMax)
    socket.once('connect', () => end(null))
    socket.once('error', end)
  })
  if (rejection !== null) {
    const isName = rejection.syscall === 'getaddrinfo'
    return { ...found, isName, text: words[rejection.code ?? ''] ?? rejection.message }
  }
  const failure = await tlsProblem(host, port, tls)
  if (failure === null) return { ...found, text: 'the server on this port does not speak gRPC' }
  // The text after the semicolon is advice for the CLI.
  const text =
    tls === null
      ? "the node requires TLS: pass the tls option to connect, with the cluster's CA and, if required, your certificate"
      : failure.split('; ')[0]!
  return { ...found, text, tls: failure }
}
