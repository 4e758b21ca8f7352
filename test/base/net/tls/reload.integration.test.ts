import assert from 'node:assert/strict'
import { once } from 'node:events'
import { appendFileSync, readFileSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { after, before, describe, it } from 'node:test'
import { connect } from 'node:tls'
import { status } from '@grpc/grpc-js'
import { ClusterNodeClient, CommandRequest } from '../../../../src/base/gen/clusterpb/cluster.ts'
import type { Clock } from '../../../../src/base/lib/clock.ts'
import { systemClock } from '../../../../src/base/lib/clock.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { CertificateWatch, watchLimits } from '../../../../src/base/net/tls/certificate-watch.ts'
import { loadCertificates } from '../../../../src/base/net/tls/certificates.ts'
import { TlsChannelCredentials } from '../../../../src/base/net/tls/channel.ts'
import { loadNodeCertificates, pathsOf } from '../../../../src/base/net/tls/node-certificates.ts'
import { isUntrusted } from '../../../../src/base/net/tls/problem.ts'
import { executeAt } from '../../../../src/cluster/node/ports.ts'
import { draft } from '../../../../src/core/raft/types.ts'
import { nodeCredentials } from '../../../../src/wire/peer/tls.ts'
import { GrpcPeers } from '../../../../src/wire/peer/transport.ts'
import { openSocket } from '../../../wire/conformance/endpoints.ts'
import { until } from '../../../wire/grpc/harness.ts'
import { CertificateDirectory, openssl } from './certificates.ts'
import {
  callerCredentials,
  type LogLine,
  memoryLogger,
  startTlsServer,
  type TlsServer,
} from './tls-server.ts'

/** Returns the serial number of the certificate that the port presents to a new connection. */
function serialOf(port: number): Promise<string> {
  return new Promise((resolve, reject) => {
    const socket = connect(
      { port, host: '127.0.0.1', rejectUnauthorized: false, ALPNProtocols: ['h2'] },
      () => {
        resolve(socket.getPeerX509Certificate()!.serialNumber)
        socket.destroy()
      },
    )
    socket.on('error', reject)
  })
}

const ping = (client: ClusterNodeClient) =>
  new Promise<status>(resolve => {
    client.runCommand(CommandRequest.fromPartial({ command: 'PING' }), error =>
      resolve(error?.code ?? status.OK),
    )
  })

const levels = (log: readonly LogLine[]) => log.map(({ level, message }) => `${level} ${message}`)
const reloaded = 'info certificates reloaded'
const unusable = 'warn the changed certificates are invalid; keeping the old ones'

describe('certificates that change on disk', () => {
  let certificates: CertificateDirectory
  let server: TlsServer
  let serial: string
  before(async () => {
    certificates = new CertificateDirectory('node1', 'node2', 'client:root')
    server = await startTlsServer('node1', certificates.of('node1'))
    serial = await serialOf(server.port)
  })
  after(() => server.close())

  const fresh = (name: string) =>
    certificates.issue({
      name,
      subject: '/O=Roundhouse/OU=node/CN=node1',
      alternatives: 'DNS:node1,IP:127.0.0.1,URI:roundhouse://node/node1',
    })
  const next = () => server.log.length

  it('are presented to new connections, and open streams continue', async () => {
    const options = { 'grpc.use_local_subchannel_pool': 1 }
    const client = new ClusterNodeClient(server.address, callerCredentials(certificates.of('root')), options)
    const stream = client.streamCommand()
    let responses = 0
    let failure: Error | null = null
    stream.on('data', () => responses++)
    stream.on('error', error => {
      failure = error
    })
    const print = () => stream.write(CommandRequest.fromPartial({ command: 'PING' }))
    print()
    await until('the first answer', () => responses === 1)
    const from = next()
    certificates.replace('node1', fresh('next'))
    await until('the reload', () => next() > from)
    const { level, message, fields } = server.log[from]!
    assert.equal(`${level} ${message}`, reloaded)
    const [described] = fields.certificates as { file: string; of: string; serial: string }[]
    assert.deepEqual([described?.file, described?.of], [certificates.file('node1.crt'), 'node1'])
    assert.notEqual(await serialOf(server.port), serial)
    assert.equal(await serialOf(server.port), described?.serial)
    print()
    await until('the second answer', () => responses === 2)
    assert.equal(failure, null)
    stream.end()
    client.close()
  })

  it('are ignored if they are unusable, and the reason is logged', async () => {
    const used = await serialOf(server.port)
    const from = next()
    certificates.replace('node1', certificates.of('node2'))
    await until('the warning', () => next() > from)
    assert.deepEqual(levels(server.log.slice(from)), [unusable])
    assert.match(String(server.log[from]!.fields.why), /certificate of node2 does not identify this node/)
    writeFileSync(certificates.file('node1.key'), 'half a k')
    await until('the next warning', () => next() > from + 1)
    assert.match(String(server.log[from + 1]!.fields.why), /node1\.key: is not a PEM private key/)
    rmSync(certificates.file('node1.crt'))
    await until('one more', () => next() > from + 2)
    assert.match(String(server.log[from + 2]!.fields.why), /node1\.crt: cannot be read: ENOENT/)
    assert.equal(await serialOf(server.port), used)
    certificates.replace('node1', fresh('healed'))
    await until('the reload', () => next() > from + 3)
    assert.deepEqual(levels(server.log.slice(from + 3)), [reloaded])
    assert.notEqual(await serialOf(server.port), used)
  })

  it('may be nested symlinks, as mounted secrets are', async () => {
    const linked = new CertificateDirectory('node1')
    const [first, second] = ['v1', 'v2'].map(name => linked.file(name))
    for (const directory of [first!, second!]) linked.create('--dir', directory, 'node1')
    symlinkSync(first!, linked.file('now'))
    const files = {
      cert: linked.file('now/node1.crt'),
      key: linked.file('now/node1.key'),
      ca: linked.file('now/ca.crt'),
    }
    const mounted = await startTlsServer('node1', files)
    const before = await serialOf(mounted.port)
    symlinkSync(second!, linked.file('later'))
    renameSync(linked.file('later'), linked.file('now'))
    await until('the reload', () => mounted.log.length > 0)
    assert.deepEqual(levels(mounted.log), [reloaded])
    assert.notEqual(await serialOf(mounted.port), before)
    await mounted.close()
  })

  it('decide which callers are admitted, also among those that are connected', async () => {
    const foreignCa = new CertificateDirectory('node1', 'client:root')
    const at = await startTlsServer('node1', certificates.of('node1'))
    const options = { 'grpc.use_local_subchannel_pool': 1 }
    const inside = new ClusterNodeClient(at.address, callerCredentials(certificates.of('root')), options)
    assert.equal(await ping(inside), status.OK)
    certificates.replace('node1', foreignCa.of('node1'))
    renameSync(foreignCa.file('ca.crt'), certificates.file('ca.crt'))
    await until('the reload', () => levels(at.log).includes(reloaded))
    await until('it is rejected', async () => (await ping(inside)) !== status.OK)
    const late = new ClusterNodeClient(
      at.address,
      callerCredentials({
        cert: certificates.file('root.crt'),
        key: certificates.file('root.key'),
        ca: certificates.file('ca.crt'),
      }),
      options,
    )
    assert.equal(await ping(late), status.UNAUTHENTICATED)
    const welcome = new ClusterNodeClient(
      at.address,
      callerCredentials({ ...foreignCa.of('root'), ca: certificates.file('ca.crt') }),
      options,
    )
    assert.equal(await ping(welcome), status.OK)
    // A client that was rejected gets a new connection, on which it presents its renewed certificate.
    let files = certificates.of('root')
    const renewing = new ClusterNodeClient(
      at.address,
      new TlsChannelCredentials(() => ({
        chainPem: readFileSync(files.cert),
        keyPem: readFileSync(files.key),
        caPem: readFileSync(certificates.file('ca.crt')),
      })),
      options,
    )
    assert.equal(await ping(renewing), status.UNAUTHENTICATED)
    files = foreignCa.of('root')
    await until('it is admitted', async () => (await ping(renewing)) === status.OK)
    for (const client of [inside, late, welcome, renewing]) client.close()
    await at.close()
  })
})

describe('a connection whose certificate comes with an intermediate CA', () => {
  it('stays open when another CA is removed, and is closed when its root is', async () => {
    const live = new CertificateDirectory('node1')
    const [own, corporate, other] = [
      new CertificateDirectory(live),
      new CertificateDirectory('client:x'),
      new CertificateDirectory('client:x'),
    ]
    const createCa = (name: string, ...signer: string[]) =>
      openssl(
        ...[
          'req',
          '-x509',
          '-newkey',
          'ec',
          '-pkeyopt',
          'ec_paramgen_curve:P-256',
          '-nodes',
          '-subj',
          `/CN=${name}`,
        ],
        ...[
          '-addext',
          'basicConstraints=critical,CA:true',
          '-keyout',
          corporate.of(name).key,
          '-out',
          corporate.of(name).cert,
          ...signer,
        ],
      )
    const root = corporate.of('top')
    createCa('top')
    createCa('ca', '-CA', root.cert, '-CAkey', root.key)
    const ada = corporate.issue({ name: 'ada', subject: '/CN=ada' })
    appendFileSync(ada.cert, readFileSync(ada.ca))
    const trust = (...cas: string[]) =>
      writeFileSync(
        live.file('ca.crt'),
        [own.file('ca.crt'), ...cas].map(path => readFileSync(path)).join(''),
      )
    trust(root.cert, other.file('ca.crt'))
    const server = await startTlsServer('node1', live.of('node1'))
    const socket = await openSocket({}, server.port, { ...ada, ca: own.file('ca.crt') })
    const echo = async () => {
      socket.write('ROLE\r\n')
      return String(await once(socket, 'data'))
    }
    assert.match(await echo(), /master/)
    trust(root.cert)
    await until('the reload', () => levels(server.log).includes(reloaded))
    assert.match(await echo(), /master/)
    trust()
    await once(socket, 'close')
    assert.match(server.rejections[0]!.why, /the certificate of ada is no longer signed by a trusted CA/)
    await server.close()
  })
})

describe('links between nodes with TLS', () => {
  it('survive a certificate change, redial with the new certificates, and report why a connection fails', async () => {
    const certificates = new CertificateDirectory('node1', 'node2')
    const server = await startTlsServer('node1', certificates.of('node1'))
    const files = { nodeId: 'node2', server: certificates.of('node2'), peer: certificates.of('node2') }
    const log: LogLine[] = []
    const watch = await CertificateWatch.start(
      {
        paths: pathsOf(files),
        load: () => loadNodeCertificates(files, Date.now()),
        clock: systemClock,
        log: memoryLogger(log),
        pollMs: 10,
      },
      problems => new Error(problems.join()),
    )
    const lost: string[] = []
    const createPeers = (nodeId: string) =>
      new GrpcPeers({
        identity: () => ({ clusterId: 'c1', nodeId, storeId: 's' }),
        addressOf: () => server.address,
        clock: systemClock,
        random: new Prng(1),
        credentials: nodeCredentials(watch).channel,
        onLost: (node, _address, reason) => lost.push(`${node}: ${reason}`),
      })
    const peers = createPeers('node2')
    const terms = () =>
      server.peerService.received.flatMap(each => each.messages).map(each => each.message.term)
    const print = (term: number) =>
      peers.send('node1', 'control', [{ group: 1, message: draft('MsgHeartbeat', 1, 2, term) }])
    print(1)
    await until('the first message', () => terms().includes(1))
    certificates.replace(
      'node2',
      certificates.issue({
        name: 'renewed',
        subject: '/O=Roundhouse/OU=node/CN=node2',
        alternatives: 'DNS:node2,IP:127.0.0.1,URI:roundhouse://node/node2',
      }),
    )
    await until('the reload', () => levels(log).includes(reloaded))
    print(2)
    await until('the second message', () => terms().includes(2))
    assert.equal(peers.stats().connects, 1)
    assert.deepEqual(lost, [])
    assert.equal(await peers.request(server.address, 'cluster', '{}', 2_000), '{}')

    const liar = createPeers('node3')
    liar.send('node1', 'control', [{ group: 1, message: draft('MsgHeartbeat', 1, 2, 3) }])
    await until('the refusal', () => lost.length > 0)
    assert.match(lost[0]!, /^node1: NOPERM wrong identity: the caller claims to be node node3/)
    await until('it has tried again', () => Number(liar.stats().connects) > 2)
    assert.equal(lost.length, 1)
    await assert.rejects(liar.request(server.address, 'cluster', '{}', 2_000), { code: 'WRONG_IDENTITY' })
    await assert.rejects(
      liar.heartbeat(server.address, { clusterId: 'c1', view: [], wallMs: 0, clusterMs: 0 }, 2_000),
      {
        code: 'WRONG_IDENTITY',
      },
    )
    await peers.close()
    await liar.close()
    watch.close()
    await server.close()
  })
})

describe('a link to a node whose CA is no longer trusted', () => {
  it('is closed by the sending side, and the node is reported as locked out', async () => {
    const [old, next] = [new CertificateDirectory('node1', 'node2'), new CertificateDirectory('node2')]
    const stale = await startTlsServer('node1', old.of('node1'))
    const live = new CertificateDirectory(old)
    const own = await startTlsServer('node2', live.of('node2'))
    const [lost, verdicts]: [string[], string[]] = [[], []]
    const { channel, certificates } = nodeCredentials(own.watch)
    const peers = new GrpcPeers({
      identity: () => ({ clusterId: 'c1', nodeId: 'node2', storeId: 's' }),
      addressOf: () => stale.address,
      clock: systemClock,
      random: new Prng(1),
      credentials: channel,
      isUntrusted: () => isUntrusted('127.0.0.1', stale.port, certificates(), 'node1'),
      onLost: (_node, _address, reason) => lost.push(reason),
      onVerdict: (_address, verdict) => verdicts.push(verdict),
    })
    peers.send('node1', 'control', [{ group: 1, message: draft('MsgHeartbeat', 1, 2, 1) }])
    await until('the message', () => stale.peerService.received.length > 0)
    assert.equal(await peers.request(stale.address, 'cluster', '{}', 2_000), '{}')
    live.replace('node2', next.of('node2'))
    renameSync(next.file('ca.crt'), live.file('ca.crt'))
    await until('the link is lost', () => lost.length > 0)
    await until('the verdict', async () => {
      await assert.rejects(
        peers.heartbeat(stale.address, { clusterId: 'c1', view: [], wallMs: 0, clusterMs: 0 }, 2_000),
      )
      return verdicts.includes('rejected')
    })
    await assert.rejects(peers.request(stale.address, 'cluster', '{}', 2_000), { code: 'UNREACHABLE' })
    await Promise.all([peers.close(), own.close(), stale.close()])
  })
})

describe('a forwarded call', () => {
  it('counts as undelivered, not as a client error, if the peer rejects the forwarding node', async () => {
    const certificates = new CertificateDirectory('node1', 'client:root')
    const server = await startTlsServer('node1', certificates.of('node1'))
    const none = { cert: '', key: '', ca: certificates.file('ca.crt') }
    for (const [files, reason] of [
      [certificates.of('root'), /NOPERM client root may not speak as a peer/],
      [none, /NOAUTH/],
    ] as const) {
      const peers = new GrpcPeers({
        identity: () => ({ clusterId: 'c1', nodeId: 'node2', storeId: 's' }),
        addressOf: () => server.address,
        clock: systemClock,
        random: new Prng(1),
        credentials: callerCredentials(files),
      })
      const call = {
        command: 'PING',
        args: [],
        session: null,
        read: 'linearizable',
        forward: true,
        hops: 1,
      } as const
      await assert.rejects(executeAt(peers, server.address, { ...call, shard: null, timeoutMs: 2_000 }), {
        code: 'UNREACHABLE',
        message: reason,
      })
      await peers.close()
    }
    assert.equal(server.service.calls.length, 0)
    await server.close()
  })
})

describe('an expiring certificate', () => {
  it('causes a daily warning for its last 14 days, and an error once it has expired', async () => {
    const certificates = new CertificateDirectory('--days', '20', 'node1')
    const files = certificates.of('node1')
    const day = 24 * 3_600_000
    const startMs = Date.now()
    let nowMs = 0
    let run = () => {}
    const clock: Clock = {
      now: () => nowMs,
      wall: () => startMs + nowMs,
      after: (_ms, then) => {
        run = then
        return () => {}
      },
    }
    const log: LogLine[] = []
    const watch = await CertificateWatch.start(
      {
        paths: [files.cert, files.key, files.ca],
        load: () => {
          const loaded = loadCertificates(files, startMs)
          return loaded.ok ? { ok: true, value: { server: loaded.value } } : loaded
        },
        clock,
        log: memoryLogger(log),
      },
      problems => new Error(problems.join()),
    )
    const counts: Record<string, number> = {}
    for (let at = 0; at <= 22 * 4; at++) {
      const waiting = run
      run()
      await until('the next look', () => run !== waiting)
      for (const line of log.splice(0)) {
        counts[`${line.level} ${line.message}`] = (counts[`${line.level} ${line.message}`] ?? 0) + 1
        assert.equal(line.fields.file, files.cert)
      }
      nowMs += day / 4
    }
    watch.close()
    assert.equal(watchLimits.warnBeforeMs, 14 * day)
    const { 'warn a certificate expires soon': warned = 0, 'error a certificate is not valid': over = 0 } =
      counts
    assert.ok(warned >= 11 && warned <= 14, `${warned} warnings`)
    assert.ok(over >= 1 && over <= 3, `${over} errors`)
    assert.equal(Object.keys(counts).length, 2)
  })
})
