import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { get } from 'node:https'
import { createServer } from 'node:net'
import { describe, it } from 'node:test'
import { credentials, status } from '@grpc/grpc-js'
import { ClusterNodeClient, CommandRequest } from '../../../src/base/gen/clusterpb/cluster.ts'
import { systemClock } from '../../../src/base/lib/clock.ts'
import { silentLogger } from '../../../src/base/lib/logger.ts'
import { CertificateWatch } from '../../../src/base/net/tls/certificate-watch.ts'
import { loadNodeCertificates, pathsOf } from '../../../src/base/net/tls/node-certificates.ts'
import { openStartupPort } from '../../../src/wire/shared/startup.ts'
import { CertificateDirectory } from '../../base/net/tls/certificates.ts'
import { freePort } from '../../support/cluster-node.ts'
import { until } from '../grpc/harness.ts'

const open = (port: number, afterMs: number) =>
  openStartupPort({ host: '127.0.0.1', port, clock: systemClock, certificates: null, afterMs })

describe('the port of a node that is opening its data', () => {
  it('reports live but not ready, and is released as soon as it is closed', async () => {
    const port = await freePort()
    const close = open(port, 0)
    const address = `http://127.0.0.1:${port}`
    await until('it answers', () =>
      fetch(`${address}/livez`).then(
        ({ ok }) => ok,
        () => false,
      ),
    )
    assert.equal((await fetch(`${address}/readyz`)).status, 503)
    const response = await fetch(`${address}/kv/a`)
    assert.equal(response.status, 503)
    assert.match(await response.text(), /"code":"NOT_READY"/)
    for (const path of ['/watch?prefix=', '/streams/s/records', '/page/events']) {
      const events = await fetch(address + path, { headers: { accept: 'text/event-stream' } })
      assert.deepEqual([events.status, events.headers.get('content-type')], [200, 'text/event-stream'])
      assert.match(await events.text(), /^retry: 1000\nevent: unavailable\ndata: .*"NOT_READY".*\n\n$/)
    }
    const client = new ClusterNodeClient(`127.0.0.1:${port}`, credentials.createInsecure())
    const code = await new Promise(resolve =>
      client.runCommand(CommandRequest.fromPartial({ command: 'PING' }), error => resolve(error?.code)),
    )
    client.close()
    assert.equal(code, status.UNAVAILABLE)
    await close()
    const own = createServer()
    await new Promise<void>((resolve, reject) => own.on('error', reject).listen(port, '127.0.0.1', resolve))
    own.close()
  })

  it('uses TLS if the node does, and requests no client certificate', async () => {
    const port = await freePort()
    const own = new CertificateDirectory('node1').of('node1')
    const files = { nodeId: 'node1', server: own, peer: own }
    const certificates = await CertificateWatch.start(
      {
        paths: pathsOf(files),
        load: () => loadNodeCertificates(files, Date.now()),
        clock: systemClock,
        log: silentLogger,
      },
      problems => new Error(problems.join()),
    )
    const close = openStartupPort({ host: '127.0.0.1', port, clock: systemClock, certificates, afterMs: 0 })
    const respond = () =>
      new Promise<string>(resolve => {
        const sent = get(`https://127.0.0.1:${port}/livez`, { ca: readFileSync(own.ca) }, response =>
          response.setEncoding('utf8').on('data', resolve),
        )
        sent.on('error', error => resolve(error.message))
      })
    await until('it answers', async () => (await respond()) === 'ok\n')
    await close()
    certificates.close()
  })

  it('refuses connections at first, which shows peers that the process was down', async () => {
    const port = await freePort()
    const close = open(port, 60_000)
    await assert.rejects(fetch(`http://127.0.0.1:${port}/livez`))
    await close()
  })
})
