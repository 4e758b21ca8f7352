import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { text } from 'node:stream/consumers'
import { describe, it } from 'node:test'
import { connect } from 'node:tls'
import { CertificateDirectory } from './certificates.ts'
import { startTlsServer } from './tls-server.ts'

describe('Redis ports under mutual TLS', () => {
  it('reject a client without a certificate', async t => {
    const files = new CertificateDirectory('n1').of('n1')
    const server = await startTlsServer('n1', files)
    t.after(() => server.close())
    for (const port of [server.port, await server.listen('redis'), await server.listen('redis-cluster')]) {
      const socket = connect({ host: '127.0.0.1', port, ca: readFileSync(files.ca) })
      socket.end('PING\r\n')
      assert.match(await text(socket), /^-NOAUTH .*no certificate/)
    }
  })
})
