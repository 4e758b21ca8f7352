/**
 * Explains why a node can't be reached. gRPC says that there is no connection; a person wants to know whether the port is
 * wrong, the name unknown, or TLS configured on one side only. So it is tried once more by hand.
 */
import { connect } from 'node:net'
import { splitAddress } from '../../net/address.ts'
import type { Certificates } from '../../net/tls/certificates.ts'
import { tlsProblem } from '../../net/tls/problem.ts'

const probeMsMax = 1_000

const words: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'connection refused: nobody listens there',
  ENOTFOUND: 'no such host',
  EAI_AGAIN: 'its name could not be looked up',
  EHOSTUNREACH: 'no route to the host',
  ENETUNREACH: 'no route to the network',
}

export interface Trouble {
  readonly address: string
  readonly text: string
  /** Its name stands for no address. */
  readonly isName: boolean
  /** Where TLS is why: as `tlsProblem` says it, with advice for the shell. */
  readonly tls: string | null
}

export async function probe(address: string, tls: Certificates | null): Promise<Trouble> {
  const { host, port } = splitAddress(address)
  const found = { address, isName: false, tls: null }
  const refusal = await new Promise<NodeJS.ErrnoException | null>(resolve => {
    const socket = connect({ host, port })
    const end = (why: NodeJS.ErrnoException | null) => {
      clearTimeout(timer)
      socket.destroy()
      resolve(why)
    }
    const timer = setTimeout(() => end(new Error(`no connection within ${probeMsMax} ms`)), probeMsMax)
    socket.once('connect', () => end(null))
    socket.once('error', end)
  })
  if (refusal !== null) {
    const isName = refusal.syscall === 'getaddrinfo'
    return { ...found, isName, text: words[refusal.code ?? ''] ?? refusal.message }
  }
  const trouble = await tlsProblem(host, port, tls)
  if (trouble === null) return { ...found, text: 'something listens there that does not speak gRPC' }
  // What follows the semicolon is advice for the shell.
  const text =
    tls === null
      ? "it speaks TLS: give connect the option tls, with the nodes' CA and, where they ask for one, your certificate"
      : trouble.split('; ')[0]!
  return { ...found, text, tls: trouble }
}
