/** Authentication and authorization are the same for every protocol on every port. */
import assert from 'node:assert/strict'
import { appendFileSync, readFileSync, writeFileSync } from 'node:fs'
import { text } from 'node:stream/consumers'
import { after, before, describe, it, type TestContext } from 'node:test'
import { systemClock } from '../../../src/base/lib/clock.ts'
import { silentLogger } from '../../../src/base/lib/logger.ts'
import { RejectionReporter } from '../../../src/base/net/rejections.ts'
import { CertificateWatch } from '../../../src/base/net/tls/certificate-watch.ts'
import {
  loadNodeCertificates,
  type NodeCertificates,
  pathsOf,
} from '../../../src/base/net/tls/node-certificates.ts'
import { execute, plainCall } from '../../../src/cluster/node/ports.ts'
import { lineFor } from '../../../src/tools/cli/server/user-add.ts'
import { AccessControl, type AccessFiles } from '../../../src/wire/auth/access.ts'
import { authenticator } from '../../../src/wire/auth/authenticator.ts'
import { loadRules } from '../../../src/wire/auth/casbin.ts'
import { readUsers } from '../../../src/wire/auth/rules/users.ts'
import { Connections } from '../../../src/wire/shared/connections.ts'
import { Listener, type Protocol } from '../../../src/wire/shared/listener.ts'
import { connectionLimits, type ServerOptions } from '../../../src/wire/shared/options.ts'
import { CertificateDirectory } from '../../base/net/tls/certificates.ts'
import { FakePeerService, FakeService } from '../grpc/fake-service.ts'
import { until } from '../grpc/harness.ts'
import { assertOutcome, endpoints, openSocket, type TlsIdentity } from './endpoints.ts'
import { startNode } from './node.ts'

const adaMay = ['key:k, read', 'geo:k, read', 'geo:k, write', 'stream:k, consume']
  .map(rule => `p, ada, ${rule}`)
  .join('\n')

function watch(directory: CertificateDirectory): Promise<CertificateWatch<NodeCertificates>> {
  const files = { nodeId: 'n1', server: directory.of('n1'), peer: directory.of('n1') }
  const load = () => loadNodeCertificates(files, Date.now())
  return CertificateWatch.start(
    { paths: pathsOf(files), load, clock: systemClock, log: silentLogger, pollMs: 20 },
    errors => new Error(errors.join('\n')),
  )
}

describe('access', () => {
  let certificates: CertificateWatch<NodeCertificates>
  let identities: Record<'none' | 'foreign' | 'expired' | 'ada', TlsIdentity>
  let users: NonNullable<AccessFiles['users']>
  let own: CertificateDirectory
  let foreign: CertificateDirectory

  before(async () => {
    own = new CertificateDirectory('n1', 'client:ada')
    foreign = new CertificateDirectory('client:ada')
    const ca = own.file('ca.crt')
    identities = {
      none: { ca },
      foreign: { ...foreign.of('ada'), ca },
      expired: own.issue({ name: 'old', subject: '/CN=ada', days: -1 }),
      ada: own.of('ada'),
    }
    certificates = await watch(own)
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
          const access = new AccessControl(await filesOf(adaMay), [], () => {})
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
        const access = new AccessControl({ users, rules: null }, [], () => {})
        t.after(() => access.close())
        const node = await startNode(t, endpoint, {}, { access })
        assertOutcome(endpoint, await (await node.connect()).request(), 'unauthenticated')
        if (endpoint.hasLogin)
          assert.equal(await (await node.connect('ada:guess')).request(), 'unauthenticated')
        assert.equal(node.service.calls.length, 0)
        if (endpoint.hasLogin) assert.equal(await (await node.connect('ada:secret')).request(), 'ok')
      })

      it('applies a revoked right to a connection that is already open', async t => {
        const access = new AccessControl(await filesOf(adaMay), [], () => {})
        t.after(() => access.close())
        const node = await startNode(t, endpoint, {}, { certificates, access })
        const client = await node.connect(undefined, identities.ada)
        assert.equal(await client.request(), 'ok')
        access.replace(await filesOf('p, ada, key:other, read'))
        assert.equal(await client.request(), 'denied')
        assert.equal(node.service.calls.length, 1)
      })
    })

  // The cases run together, because each waits for the grace period of a call that never ends.
  describe('a revocation closes idle, silent and blocked connections, and no others', {
    concurrency: true,
  }, () => {
    interface Caller {
      readonly login?: string
      readonly tls?: TlsIdentity
    }
    async function check(
      t: TestContext,
      options: Partial<ServerOptions>,
      [revoked, kept]: readonly [Caller, Caller],
      revoke: () => void,
    ) {
      const usable = endpoints.filter(({ hasLogin }) => hasLogin || revoked.login === undefined)
      const prepared = usable.map(async endpoint => {
        const node = await startNode(t, endpoint, {}, options)
        const connect = ({ login, tls }: Caller) => node.connect(login, tls)
        const [idle, blocked, other] = await Promise.all([connect(revoked), connect(revoked), connect(kept)])
        const silent = revoked.tls === undefined ? [] : [(await node.socket(revoked.tls)).resume()]
        for (const client of [idle, other]) assert.equal(await client.request(), 'ok', endpoint.name)
        const { service } = node
        const { onExecute } = service
        service.onExecute = () => new Promise(() => {})
        const outcome = blocked.request()
        await until('the call blocks', () => service.calls.length === 3)
        service.onExecute = onExecute
        return async () => {
          assert.equal(await outcome, 'closed', endpoint.name)
          const sockets = [idle.socket, blocked.socket, ...silent]
          await until(`${endpoint.name} has closed them`, () => sockets.every(each => each.destroyed))
          assert.equal(await other.request(), 'ok', endpoint.name)
        }
      })
      const checks = await Promise.all(prepared)
      revoke()
      await Promise.all(checks.map(each => each()))
    }

    it('when a CA is removed', async t => {
      const live = new CertificateDirectory(own)
      appendFileSync(live.file('ca.crt'), readFileSync(foreign.file('ca.crt')))
      const both = await watch(live)
      t.after(() => both.close())
      await check(t, { certificates: both }, [{ tls: identities.foreign }, { tls: identities.ada }], () =>
        writeFileSync(live.file('ca.crt'), readFileSync(own.file('ca.crt'))),
      )
    })

    it('when a certificate expires', async t => {
      let aheadMs = 0
      const clock = { ...systemClock, wall: () => Date.now() + aheadMs }
      const short = own.issue({ name: 'short', subject: '/CN=ada', days: 1 })
      await check(t, { certificates, clock }, [{ tls: short }, { tls: identities.ada }], () => {
        aheadMs = 2 * 86_400_000
      })
    })

    it('when one of two passwords is removed', async t => {
      const second = readUsers(lineFor('ada', 'next'))
      assert.ok(second.ok)
      const both = new Map([['ada', [...users.get('ada')!, ...second.value.get('ada')!]]])
      const access = new AccessControl({ users: both, rules: null }, [], () => {})
      t.after(() => access.close())
      const logins = endpoints.filter(({ hasLogin }) => hasLogin).length
      await check(t, { access }, [{ login: 'ada:secret' }, { login: 'ada:next' }], () => {
        assert.deepEqual(
          access.passwordUse().map(each => each.connections),
          [2 * logins, logins],
        )
        access.replace({ users: second.value, rules: null })
      })
    })

    it('when a user is removed', async t => {
      const access = new AccessControl(
        { users: new Map([...users, ['bob', users.get('ada')!]]), rules: null },
        [],
        () => {},
      )
      t.after(() => access.close())
      await check(t, { access }, [{ login: 'bob:secret' }, { login: 'ada:secret' }], () =>
        access.replace({ users, rules: null }),
      )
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
          execute(credentials.connected().service, plainCall('FLUSHALL', [], 1_000)).then(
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
      const access = new AccessControl({ users, rules: null }, [], () => {})
      t.after(() => access.close())
      assert.match(await run(access), /^NOAUTH/)
    })
  })
})
