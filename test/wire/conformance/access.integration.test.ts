/** Authentication and authorization are the same for every protocol on every port. */
import assert from 'node:assert/strict'
import { text } from 'node:stream/consumers'
import { after, before, describe, it } from 'node:test'
import { AccessControl, type AccessFiles } from '../../../src/auth/access.ts'
import { authenticator } from '../../../src/auth/authenticator.ts'
import { loadRules } from '../../../src/auth/casbin.ts'
import { readUsers } from '../../../src/auth/rules/users.ts'
import { lineFor } from '../../../src/cli/server/user-add.ts'
import { systemClock } from '../../../src/lib/clock.ts'
import { silentLogger } from '../../../src/lib/logger.ts'
import { RejectionReporter } from '../../../src/net/rejections.ts'
import { CertificateWatch } from '../../../src/net/tls/certificate-watch.ts'
import {
  loadNodeCertificates,
  type NodeCertificates,
  pathsOf,
} from '../../../src/net/tls/node-certificates.ts'
import { plainCall } from '../../../src/node/ports.ts'
import { Connections } from '../../../src/wire/shared/connections.ts'
import { Listener, type Protocol } from '../../../src/wire/shared/listener.ts'
import { connectionLimits } from '../../../src/wire/shared/options.ts'
import { CertificateDirectory } from '../../tls/certificates.ts'
import { FakePeerService, FakeService } from '../grpc/fake-service.ts'
import { assertOutcome, endpoints, openSocket, type TlsIdentity } from './endpoints.ts'
import { startNode } from './node.ts'

const adaMay = ['key:k, read', 'geo:k, read', 'geo:k, write', 'stream:k, consume']
  .map(rule => `p, ada, ${rule}`)
  .join('\n')

describe('access', () => {
  let certificates: CertificateWatch<NodeCertificates>
  let identities: Record<'none' | 'foreign' | 'expired' | 'ada', TlsIdentity>
  let users: AccessFiles['users']

  before(async () => {
    const own = new CertificateDirectory('n1', 'client:ada')
    const ca = own.file('ca.crt')
    identities = {
      none: { ca },
      foreign: { ...new CertificateDirectory('client:ada').of('ada'), ca },
      expired: own.issue({ name: 'old', subject: '/CN=ada', days: -1 }),
      ada: own.of('ada'),
    }
    const files = { nodeId: 'n1', server: own.of('n1'), peer: own.of('n1') }
    const load = () => loadNodeCertificates(files, Date.now())
    certificates = await CertificateWatch.start(
      { paths: pathsOf(files), load, clock: systemClock, log: silentLogger },
      errors => new Error(errors.join('\n')),
    )
    const read = readUsers(lineFor('ada', 'secret'))
    assert.ok(read.ok)
    users = read.value
  })
  after(() => certificates.close())

  const filesOf = async (policy: string): Promise<AccessFiles> => {
    const rules = await loadRules(null, policy)
    assert.ok(rules.ok)
    return { users, rules: rules.value }
  }

  for (const endpoint of endpoints)
    describe(endpoint.name, () => {
      for (const hasRules of [false, true])
        it(`requires a valid certificate of the CA ${hasRules ? 'with' : 'without'} rules`, async t => {
          const access = new AccessControl(await filesOf(adaMay), null, () => {})
          t.after(() => access.close())
          const node = await startNode(t, endpoint, {}, { certificates, ...(hasRules ? { access } : {}) })
          for (const name of ['none', 'foreign', 'expired'] as const)
            assertOutcome(
              endpoint,
              await (await node.connect(undefined, identities[name])).request(),
              'unauthenticated',
              name,
            )
          assert.equal(node.service.calls.length, 0)
          assert.equal(await (await node.connect(undefined, identities.ada)).request(), 'ok')
          assert.equal(node.service.calls.length, 1)
        })

      it('requires the right password', async t => {
        const access = new AccessControl({ users, rules: null }, null, () => {})
        t.after(() => access.close())
        const node = await startNode(t, endpoint, {}, { access })
        assertOutcome(endpoint, await (await node.connect()).request(), 'unauthenticated')
        if (endpoint.hasLogin)
          assert.equal(await (await node.connect('ada:guess')).request(), 'unauthenticated')
        assert.equal(node.service.calls.length, 0)
        if (endpoint.hasLogin) assert.equal(await (await node.connect('ada:secret')).request(), 'ok')
      })

      it('applies a revoked right to a connection that is already open', async t => {
        const access = new AccessControl(await filesOf(adaMay), null, () => {})
        t.after(() => access.close())
        const node = await startNode(t, endpoint, {}, { certificates, access })
        const client = await node.connect(undefined, identities.ada)
        assert.equal(await client.request(), 'ok')
        access.replace(await filesOf('p, ada, key:other, read'))
        assert.equal(await client.request(), 'denied')
        assert.equal(node.service.calls.length, 1)
      })
    })

  describe('a new protocol that does nothing about authentication', () => {
    const run = async (access: AccessControl | null) => {
      const service = new FakeService()
      const careless: Protocol = {
        name: 'careless',
        alpn: [],
        isAlone: true,
        recognizes: () => true,
        accept({ socket, credentials }) {
          credentials
            .connected()
            .service.execute(plainCall('FLUSHALL', [], 1_000))
            .then(
              () => socket.end('done'),
              (error: Error) => socket.end(error.message),
            )
          return { drain: () => {}, forceClose: () => socket.destroy() }
        },
      }
      const clock = systemClock
      const authenticate = authenticator({
        service,
        peerService: new FakePeerService(),
        clock,
        checksCertificates: true,
        access,
      })
      const connections = new Connections(connectionLimits, clock, new RejectionReporter(clock, () => {}))
      const listener = new Listener(connections, authenticate, clock, certificates)
      const response = await text(
        await openSocket({}, await listener.listen('127.0.0.1', 0, [careless]), identities.none),
      )
      listener.close()
      assert.deepEqual(service.calls, [])
      return response
    }

    it('never sees a connection without a certificate', async () => {
      assert.equal(await run(null), '')
    })

    it('gets a node that rejects its calls if there are users', async t => {
      const access = new AccessControl({ users, rules: null }, null, () => {})
      t.after(() => access.close())
      assert.match(await run(access), /^NOAUTH/)
    })
  })
})
