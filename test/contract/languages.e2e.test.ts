import assert from 'node:assert/strict'
import { execFile, execFileSync } from 'node:child_process'
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { promisify } from 'node:util'
import { fromUtf8, toUtf8 } from '../../src/base/lib/bytes.ts'
import { connect } from '../../src/client/entry.ts'
import { startCluster } from '../../src/testing.ts'
import { isFull } from '../support/scale.ts'
import { type Harness, startServer } from '../wire/grpc/harness.ts'

/** The Debian packages that each language needs. docs/guides/grpc-examples.md has the same commands. */
const languages = {
  Python: { plugin: 'grpc_python_plugin', compiler: 'python3' },
  Go: { plugin: 'protoc-gen-go-grpc', compiler: 'go' },
  Java: { plugin: 'grpc_java_plugin', compiler: 'javac' },
  'C++': { plugin: 'grpc_cpp_plugin', compiler: 'g++' },
}
const isLocal = (program: string) => {
  try {
    return execFileSync('sh', ['-c', `command -v ${program}`], { encoding: 'utf8', stdio: 'pipe' }) !== ''
  } catch {
    return false
  }
}
/** Debian's packages are installed for Debian's Python, which may not be the first in PATH. */
const python = ['python3', '/usr/bin/python3'].find(name => isLocal(`${name} && ${name} -c 'import grpc'`))
const cppHeaders = ['/usr/include/google/protobuf/message.h', '/usr/include/grpcpp/grpcpp.h']
const missing = (language: keyof typeof languages) => {
  const { plugin, compiler } = languages[language]
  const names = ['protoc', plugin, compiler].filter(name => !isLocal(name))
  if (language === 'Python' && python === undefined) names.push('grpcio')
  if (language === 'C++' && !cppHeaders.every(path => existsSync(path))) names.push('the headers of gRPC')
  return names.length === 0 ? false : `${names.join(', ')} not installed`
}
const compiles = isFull ? missing : () => 'compiled by npm run test:full'

describe('The contracts under proto/roundhouse/v1', () => {
  const files = readdirSync('proto/roundhouse/v1').map(name => `roundhouse/v1/${name}`)
  let folder: string
  before(() => {
    folder = mkdtempSync(join(tmpdir(), 'contracts-'))
  })
  after(() => rmSync(folder, { recursive: true, force: true }))

  /** Generates the messages and the services, each with its own protoc option. Returns the output directory. */
  const generate = (name: string, options: (target: string) => string[]) => {
    const target = join(folder, name)
    mkdirSync(target)
    execFileSync('protoc', ['-I', resolve('proto'), ...options(target), ...files])
    return target
  }
  const plugin = (name: string) =>
    `--plugin=protoc-gen-grpc=${execFileSync('which', [name], { encoding: 'utf8' }).trim()}`

  describe('called from Python', () => {
    let h: Harness
    before(async () => {
      h = await startServer()
    })
    after(() => h.close())

    it('run a command and append a record', { skip: missing('Python') }, async () => {
      const target = generate('python', to => [
        `--python_out=${to}`,
        `--grpc_out=${to}`,
        plugin('grpc_python_plugin'),
      ])
      h.service.onExecute = async () => ({ reply: { kind: 'success', success: true }, revision: 7, lagMs: 0 })
      writeFileSync(
        join(target, 'first.py'),
        `import sys, grpc
from roundhouse.v1 import cluster_pb2, cluster_pb2_grpc
node = cluster_pb2_grpc.ClusterNodeStub(grpc.insecure_channel(sys.argv[1]))
reply = node.RunCommand(cluster_pb2.CommandRequest(command='SET', key='greeting', args=[b'hello']), timeout=10)
print(reply.success, reply.revision)
`,
      )
      const { stdout } = await promisify(execFile)(python!, [join(target, 'first.py'), h.address])
      assert.equal(stdout, 'True 7\n')
      const { command, args } = h.service.calls.at(-1)!
      assert.deepEqual([command, args.map(toUtf8)], ['SET', ['greeting', 'hello']])
      assert.deepEqual(args[1], fromUtf8('hello'))
    })

    it("join a group with the guide's example, and resume at a record that failed", {
      skip: missing('Python'),
    }, async t => {
      const cluster = await startCluster({ nodes: 1, shardCount: 2 })
      const client = await connect({ addresses: cluster.addresses, timeout: 20_000 })
      t.after(() => client.destroy().then(() => cluster.stop()))
      await client.streams.create('orders')
      await client.produce(
        'orders',
        Array.from({ length: 101 }, (_, i) => i),
      )
      const target = generate('group', to => [
        `--python_out=${to}`,
        `--grpc_out=${to}`,
        plugin('grpc_python_plugin'),
      ])
      const [, example] = /^```python\n([\s\S]*?)^```$/m.exec(readFileSync('docs/guides/grpc.md', 'utf8'))!
      const handle =
        "def handle(value):\n    print(value.decode())\n    if value == b'100': raise SystemExit\n"
      writeFileSync(
        join(target, 'member.py'),
        handle + example!.replace('127.0.0.1:8081', cluster.addresses[0]!),
      )
      const run = async () => (await promisify(execFile)(python!, [join(target, 'member.py')])).stdout
      assert.equal((await run()).trim().split('\n').length, 101)
      assert.equal(await run(), '100\n')
    })
  })

  it('compile as C++', { skip: compiles('C++') }, () => {
    const target = generate('cpp', to => [`--cpp_out=${to}`, `--grpc_out=${to}`, plugin('grpc_cpp_plugin')])
    const sources = readdirSync(join(target, 'roundhouse/v1')).filter(name => name.endsWith('.cc'))
    for (const name of sources)
      execFileSync('g++', ['-std=c++17', '-fsyntax-only', '-I.', `roundhouse/v1/${name}`], { cwd: target })
  })

  it('compile as Java', { skip: compiles('Java') }, () => {
    const target = generate('java', to => [
      `--java_out=${to}`,
      `--grpc_out=${to}`,
      plugin('grpc_java_plugin'),
    ])
    const sources = readdirSync(join(target, 'roundhouse/v1')).map(name => join('roundhouse/v1', name))
    execFileSync('javac', ['-nowarn', '-d', 'classes', '-cp', '/usr/share/java/*', ...sources], {
      cwd: target,
    })
  })

  it('compile as Go', { skip: compiles('Go') }, () => {
    const target = generate('go', to => [`--go_out=${to}`, `--go-grpc_out=${to}`])
    const path = join(folder, 'gopath')
    cpSync(target, join(path, 'src'), { recursive: true })
    const env = {
      ...process.env,
      GO111MODULE: 'off',
      GOPATH: `${path}:/usr/share/gocode`,
      GOCACHE: join(folder, 'cache'),
    }
    execFileSync('go', ['build', '.'], { cwd: join(path, 'src/roundhouse/v1'), env })
  })
})
