import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { authenticate } from '../../../../src/backup/import/kafka/sasl.ts'

/** The example of RFC 7677. */
const nonce = 'rOprNGfwEbeRWgbNEkqO'
const fullNonce = `${nonce}%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0`
const challenge = `r=${fullNonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096`
const verifier = 'v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4='

async function sentFor(user: string, ...responses: string[]): Promise<string[]> {
  const sent: string[] = []
  const exchange = async (message: string) => responses[sent.push(message) - 1]!
  await authenticate({ mechanism: 'SCRAM-SHA-256', user, password: 'pencil' }, exchange, nonce)
  return sent
}

describe('SCRAM', () => {
  it('sends the messages of its specification', async () => {
    assert.deepEqual(await sentFor('user', challenge, verifier), [
      `n,,n=user,r=${nonce}`,
      `c=biws,r=${fullNonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=`,
    ])
  })

  it('rejects a server that weakens the exchange or does not know the password', async () => {
    for (const first of [
      '',
      challenge.replace('rOp', 'xOp'),
      challenge.replace('4096', '1'),
      `${challenge}00000`,
    ])
      await assert.rejects(sentFor('user', first, verifier), /challenge is invalid/)
    await assert.rejects(sentFor('other', challenge, verifier), /has not proved/)
    await assert.rejects(sentFor('user', challenge, ''), /has not proved/)
  })
})
