/** SASL/PLAIN (RFC 4616), checked against the users file. */

import { hasCode } from '../../base/errors.ts'
import type { Credentials } from '../auth/credentials.ts'
import type { Principal } from '../auth/principal.ts'
import { defineApi, type SaslExchange } from './api.ts'
import { defineSchema } from './codec/message.ts'
import { array, bytes, int16, int64, nullableString, string, struct } from './codec/schema.ts'
import { KafkaError } from './errors.ts'

const mechanisms = ['PLAIN']
/** Anyone may send a token, and splitting it allocates a string per separator. */
const tokenBytesMax = 64 * 1024

/** The identity of one connection. */
export class Login implements SaslExchange {
  /** `token` and `raw-token`: the handshake is done, and the next request must carry the password. */
  state: 'idle' | 'token' | 'raw-token' = 'idle'
  private readonly credentials: Credentials
  private loggedIn: Principal | null = null

  constructor(credentials: Credentials) {
    this.credentials = credentials
  }

  get principal(): Principal {
    return this.loggedIn ?? this.credentials.connected()
  }

  handshake(mechanism: string, isRaw: boolean): void {
    if (this.state !== 'idle') throw new KafkaError('ILLEGAL_SASL_STATE', 'the SASL handshake was repeated')
    if (!mechanisms.includes(mechanism))
      throw new KafkaError('UNSUPPORTED_SASL_MECHANISM', 'the only supported SASL mechanism is PLAIN')
    this.state = isRaw ? 'raw-token' : 'token'
  }

  async authenticate(token: Buffer): Promise<void> {
    if (this.state === 'idle') throw new KafkaError('ILLEGAL_SASL_STATE', 'SaslHandshake must come first')
    this.state = 'idle'
    if (token.length > tokenBytesMax)
      throw new KafkaError(
        'SASL_AUTHENTICATION_FAILED',
        `the SASL token has more than ${tokenBytesMax} bytes`,
      )
    const parts = token.toString().split('\0')
    const [actingAs, user = '', password = ''] = parts
    if (parts.length !== 3 || (actingAs !== '' && actingAs !== user))
      throw new KafkaError(
        'SASL_AUTHENTICATION_FAILED',
        'invalid SASL/PLAIN token: expected a user and a password, and no other authorization ID',
      )
    try {
      this.loggedIn = await this.credentials.login(user, password)
    } catch (error) {
      if (!hasCode(error, 'UNAUTHENTICATED')) throw error
      throw new KafkaError('SASL_AUTHENTICATION_FAILED', error.message)
    }
  }
}

export const saslHandshakeSchema = defineSchema({
  name: 'SaslHandshake',
  key: 17,
  versions: [0, 1],
  request: struct({ mechanism: string }),
  response: struct({ errorCode: int16.default(0), mechanisms: array(string) }),
})

export const saslAuthenticateSchema = defineSchema({
  name: 'SaslAuthenticate',
  key: 36,
  versions: [0, 2],
  flexibleSince: 2,
  request: struct({ authBytes: bytes }),
  response: struct({
    errorCode: int16.default(0),
    errorMessage: nullableString.default(null),
    authBytes: bytes.default(Buffer.alloc(0)),
    sessionLifetimeMs: int64.since(1).default(0),
  }),
})

export const saslHandshake = defineApi(saslHandshakeSchema, {
  resource: 'cluster',
  isPublic: true,
  handle({ mechanism }, { connection, version }) {
    connection.sasl.handshake(mechanism, version === 0)
    return { mechanisms }
  },
  reject(_, { errorCode, errorMessage }, { connection }) {
    connection.close(errorMessage)
    return { errorCode, mechanisms }
  },
})

export const saslAuthenticate = defineApi(saslAuthenticateSchema, {
  resource: 'cluster',
  isPublic: true,
  async handle({ authBytes }, { connection }) {
    await connection.sasl.authenticate(authBytes)
    return {}
  },
  // Requests that follow a failed login must not run under the connection's earlier identity.
  reject(_, failure, { connection }) {
    connection.close(failure.errorMessage)
    return failure
  },
})
