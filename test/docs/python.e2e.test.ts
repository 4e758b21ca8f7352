/** Runs the program of docs/guides/python.md against real nodes. */
import assert from 'node:assert/strict'
import { execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { type AddressInfo, connect as connectTcp, createServer } from 'node:net'
import { join, resolve } from 'node:path'
import { createInterface } from 'node:readline'
import { after, before, describe, it, type TestContext } from 'node:test'
import { connect } from '../../src/client/entry.ts'
import { inPath, removeDirectory, temporaryDirectory } from '../../src/tools/bench/own-process.ts'
import { Cluster, eventually } from '../support/cluster-harness.ts'
import { programPath } from '../support/cluster-program.ts'

const root = resolve(import.meta.dirname, '../..')
const example = /^```python\n([\s\S]*?)^```$/m.exec(
  readFileSync(join(root, 'docs/guides/python.md'), 'utf8'),
)![1]!
const python = ['/usr/bin/python3', 'python3'].find(
  name => spawnSync(name, ['-c', 'import grpc']).status === 0,
)
const plugin = inPath('grpc_python_plugin')
const skip = (python === undefined || plugin === null) && 'grpcio or its protoc plugin is not installed'
const patienceMs = 60_000

/** Prints each copy, and counts in the prefix between the lines `count` and `stop` of its input. */
const follower = `
import json, sys, threading
from example import Session, follow
def show(*line): sys.stdout.write(json.dumps(line) + '\\n'); sys.stdout.flush()
def count():
    session, n = Session(), 0
    while not stopped.wait(0.02):
        n += 1
        assert session.run('INCR', 'app:count').count == n
    show('counted', n)
def obey():
    for line in sys.stdin:
        if line == 'stop\\n': stopped.set()
        else: threading.Thread(target=count).start()
stopped = threading.Event()
threading.Thread(target=obey).start()
for copy in follow(b'app:'): show('copy', {key.decode(): value.decode() for key, value in copy.items()})
`

const failures = `
import grpc, json
from example import OutcomeUnknown, Session, trailer
session = Session()
print(json.dumps(['first', session.run('INCR', 'settled').count]))
try: session.run('LPUSH', 'settled', 'x')
except grpc.RpcError as error: print(json.dumps(['rejected', trailer(error, 'error')]))
print(json.dumps(['read', session.run('GET', 'settled').value.decode()]))
try: session.run('INCR', 'never answered', seconds=0)
except OutcomeUnknown: print(json.dumps(['unknown', True]))
`

describe('the Python example', { skip }, () => {
  const directory = temporaryDirectory()
  before(() => {
    const protos = readdirSync(join(root, 'proto/roundhouse/v1')).map(name => `roundhouse/v1/${name}`)
    const outputs = [
      `--python_out=${directory}`,
      `--grpc_out=${directory}`,
      `--plugin=protoc-gen-grpc=${plugin}`,
    ]
    execFileSync('protoc', ['-I', join(root, 'proto'), ...outputs, ...protos])
    writeFileSync(join(directory, 'example.py'), example)
  })
  after(() => removeDirectory(directory))
  const withCluster = Cluster.shared({ shardCount: 2 })

  function start(t: TestContext, nodes: string, ...args: string[]) {
    const child = spawn(python!, ['-u', ...args], {
      cwd: directory,
      env: { PATH: process.env.PATH, NODES: nodes },
    })
    t.after(() => child.kill('SIGKILL'))
    const lines: string[] = []
    let errors = ''
    createInterface(child.stdout).on('line', line => lines.push(line))
    child.stderr.on('data', text => (errors += text))
    /** Waits until the last line of this kind passes `check`. */
    const shows = (kind: string, check: (value: unknown) => unknown) =>
      eventually(`the program shows the right ${kind}`, patienceMs, async () => {
        const line = lines.findLast(each => each.startsWith(`["${kind}"`))
        assert.ok(line !== undefined && !errors.includes('Traceback'), errors)
        await check(JSON.parse(line)[1])
        return true
      })
    return { lines, shows, send: (line: string) => child.stdin.write(`${line}\n`) }
  }

  const addressesOf = (cluster: Cluster) => cluster.nodes.map(({ address }) => address)

  it('keeps its copy in at most 15 lines', () => {
    assert.ok(/^def follow[\s\S]*?(?=\n\n)/m.exec(example)![0].split('\n').length <= 15)
  })

  it(
    'runs as it is',
    withCluster(async (cluster, t) => {
      const { lines } = start(t, addressesOf(cluster).join(), 'example.py')
      await eventually('it has printed the copy', patienceMs, () => lines.length > 1)
      assert.deepEqual(lines.slice(0, 2), ['visit 1', "{b'config:color': b'blue'}"])
    }),
  )

  it(
    'settles a write whose response was lost, and tells rejections from unknown outcomes',
    withCluster(async (cluster, t) => {
      const client = await connect(addressesOf(cluster))
      t.after(() => client.destroy())
      // It closes the connection instead of passing on the response to the first write of these keys.
      const lost = new Set(['settled', 'never answered'])
      const proxy = createServer(front => {
        const back = connectTcp(cluster.node(1).port, '127.0.0.1').on('error', () => {})
        front.on('error', () => {}).on('close', () => back.destroy())
        back.pipe(front)
        front.on('data', async (bytes: Buffer) => {
          const key = [...lost].find(each => bytes.includes(each))
          if (key !== undefined && lost.delete(key)) back.unpipe(front)
          back.write(bytes)
          if (key === undefined) return
          await eventually('the write is applied', patienceMs, () => client.get(key))
          front.destroy()
        })
      })
      await once(proxy.listen(0, '127.0.0.1'), 'listening')
      t.after(() => void proxy.close())
      const program = start(t, `127.0.0.1:${(proxy.address() as AddressInfo).port}`, '-c', failures)
      await program.shows('unknown', () => {})
      assert.deepEqual(
        program.lines.map(line => JSON.parse(line)[1]),
        [1, 'WRONG_TYPE', '1', true],
      )
    }),
  )

  it(
    'keeps an exact copy through writes, expiries, crashes, a join, a doubling and FLUSHDB',
    withCluster(async (cluster, t) => {
      const client = await connect({ addresses: addressesOf(cluster), timeout: patienceMs })
      t.after(() => client.destroy())
      const expected: Record<string, string> = {}
      let round = 0
      /** Sets 30 keys, deletes 10 of the previous round, and writes keys that the copy must not have. */
      async function write(): Promise<void> {
        const first = 10 * round++
        const names = (from: number, length: number) => Array.from({ length }, (_, i) => `app:${from + i}`)
        for (const key of names(first, 30)) expected[key] = `round ${round}`
        for (const key of names(first - 10, 10)) delete expected[key]
        await Promise.all([
          ...names(first, 30).map(key => client.set(key, expected[key]!)),
          client.del(...names(first - 10, 10)),
          client.set(`apq:${round}`, 'outside'),
          client.set(`app:brief:${round}`, 'expires', { px: 200 }),
        ])
      }
      await write()
      expected['app:empty'] = ''
      expected['app:large'] = 'x'.repeat(100_000)
      await client.mset({ 'app:empty': '', 'app:large': expected['app:large'] })
      const program = start(t, addressesOf(cluster).join(), '-c', follower)
      const isExact = () =>
        program.shows('copy', copy => {
          const { 'app:count': _, ...others } = copy as Record<string, string>
          assert.deepEqual(others, expected)
        })
      const whileWriting = async (change: () => Promise<unknown>) => {
        await Promise.all([write(), change()])
        await write()
        await isExact()
      }
      await isExact()

      expected['app:large'] = 'y'.repeat(100_000)
      await client.set('app:large', expected['app:large'])
      await isExact()
      delete expected['app:large']
      await client.atomic([
        ['DEL', 'app:large'],
        ['HSET', 'app:large', 'now', 'a hash'],
      ])
      await isExact()

      program.send('count')
      // One of the three serves the watch.
      for (const node of cluster.nodes) {
        await whileWriting(() => node.kill())
        node.start()
        await cluster.settled(patienceMs)
      }
      await whileWriting(async () => {
        ;(await cluster.add()).start()
        await cluster.settled(patienceMs)
      })
      await whileWriting(async () => {
        const args = [programPath(), 'shard-count', '4', '--node', cluster.node(1).address]
        assert.deepEqual(await once(spawn(process.execPath, args, { stdio: 'ignore' }), 'exit'), [0, null])
      })
      program.send('stop')
      await program.shows('counted', async count => {
        expected['app:count'] = String(count)
        assert.equal(await client.get('app:count'), String(count))
      })
      await program.shows('copy', copy => assert.deepEqual(copy, expected))

      await client.flushdb()
      await program.shows('copy', copy => assert.deepEqual(copy, {}))
      for (const key of Object.keys(expected)) delete expected[key]
      await write()
      await isExact()
    }),
  )
})
