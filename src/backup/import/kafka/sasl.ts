/** The client's side of SASL: PLAIN (RFC 4616) and SCRAM (RFC 5802). Like Kafka, SCRAM does not normalize the password. */
import { createHash, createHmac, pbkdf2, randomBytes } from 'node:crypto'
import { promisify } from 'node:util'
import { RemoteError } from '../../../base/errors.ts'

export const mechanisms = ['PLAIN', 'SCRAM-SHA-256', 'SCRAM-SHA-512'] as const

export interface Login {
  readonly mechanism: (typeof mechanisms)[number]
  readonly user: string
  readonly password: string
}

/** Kafka accepts 4,096 to 16,384. Fewer would let a false server guess the password cheaply, and far more would stall the import. */
const iterations = { min: 4_096, max: 1_000_000 }

const untrusted = (why: string) =>
  new RemoteError('UNAUTHENTICATED', `the source is not trusted, because ${why}`)

/** `exchange` sends one message and returns the server's. Throws UNAUTHENTICATED. */
export async function authenticate(
  { mechanism, user, password }: Login,
  exchange: (message: string) => Promise<string>,
  nonce = randomBytes(18).toString('base64'),
): Promise<void> {
  if (mechanism === 'PLAIN') return void (await exchange(`\0${user}\0${password}`))
  const [hash, hashBytes] = mechanism === 'SCRAM-SHA-256' ? ['sha256', 32] : ['sha512', 64]
  const hmac = (key: Buffer, text: string) => createHmac(hash, key).update(text).digest()
  const first = `n=${user.replaceAll('=', '=3D').replaceAll(',', '=2C')},r=${nonce}`
  const challenge = await exchange(`n,,${first}`)
  const [, fullNonce = '', salt = '', count = 0] = /^r=([^,]+),s=([^,]+),i=(\d+)(,|$)/.exec(challenge) ?? []
  if (!fullNonce.startsWith(nonce) || Number(count) < iterations.min || Number(count) > iterations.max)
    throw untrusted('its SCRAM challenge is invalid')
  const salted = await promisify(pbkdf2)(
    password,
    Buffer.from(salt, 'base64'),
    Number(count),
    hashBytes,
    hash,
  )
  // "biws" is "n,," in Base64: there is no channel binding.
  const final = `c=biws,r=${fullNonce}`
  const transcript = `${first},${challenge},${final}`
  const key = hmac(salted, 'Client Key')
  const signature = hmac(createHash(hash).update(key).digest(), transcript)
  const proof = Buffer.from(key.map((byte, i) => byte ^ signature[i]!))
  const [verifier] = (await exchange(`${final},p=${proof.toString('base64')}`)).split(',')
  if (verifier !== `v=${hmac(hmac(salted, 'Server Key'), transcript).toString('base64')}`)
    throw untrusted('it has not proved that it knows the password')
}
