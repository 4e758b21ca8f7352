import assert from 'node:assert/strict'
import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import {
  chmodSync,
  existsSync,
  linkSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { createServer, type Server } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { after, describe, it } from 'node:test'
import fc from 'fast-check'
import { isError } from '../../src/base/errors.ts'
import { Prng } from '../../src/base/lib/prng.ts'
import { openDataDirectory, parseIdentity, setAside } from '../../src/storage/data-directory.ts'
import { lockDirectory } from '../../src/storage/directory-lock.ts'
import { programArguments } from '../support/program.ts'

const root = mkdtempSync(join(tmpdir(), 'data-'))
const random = { next: Math.random, below: () => 0, bytes: (length: number) => randomBytes(length) }
const children: Child[] = []
let count = 0

after(() => {
  for (const child of children) child.process.kill('SIGKILL')
  rmSync(root, { recursive: true, force: true })
})

/** Returns a path that does not exist yet. */
const newPath = () => join(root, `d${count++}`)
const open = (path: string, nodeId: string | null = 'node1') => openDataDirectory({ path, nodeId, random })
const nodeFile = (path: string) => join(path, 'node.json')

function newDirectory(): string {
  const path = newPath()
  mkdirSync(path)
  return path
}

/** Returns a directory that node1 has used. */
async function usedDirectory(): Promise<string> {
  const path = newPath()
  const directory = await open(path)
  directory.setClusterId('cluster-a')
  directory.close()
  return path
}

async function rejection(path: string, reason: RegExp, nodeId: string | null = 'node1'): Promise<void> {
  await assert.rejects(open(path, nodeId), error => {
    assert.ok(isError(error, 'DATA_DIR'), String(error))
    assert.equal(error.facts.path, path)
    assert.match(error.facts.why, reason)
    return true
  })
}

function listening(path: string): Promise<Server> {
  return new Promise((settle, reject) => {
    const server = createServer(() => {})
    server.once('error', reject)
    server.listen(path, () => settle(server))
  })
}

/** Leaves a socket without a listener, as a killed process does. */
async function leaveDeadSocket(path: string): Promise<void> {
  const server = await listening(`${path}-`)
  linkSync(`${path}-`, path)
  await new Promise(settle => server.close(settle))
}

interface Child {
  readonly process: ChildProcess
  call(command: string): Promise<Record<string, unknown>>
  next(): Promise<Record<string, unknown>>
  kill(): Promise<void>
}

async function start(wrapper: readonly string[] = []): Promise<Child> {
  const entry = join(import.meta.dirname, 'data-directory-child.ts')
  const [command, ...args] = [...wrapper, process.execPath, ...programArguments(entry)]
  const spawned = spawn(command!, args, { stdio: ['pipe', 'pipe', 'inherit'] })
  const lines = createInterface({ input: spawned.stdout })[Symbol.asyncIterator]()
  const ended = new Promise<void>(settle => spawned.once('close', () => settle()))
  const next = async () => {
    const { value, done } = await lines.next()
    if (done === true) throw new Error('the child ended')
    return JSON.parse(value)
  }
  const child: Child = {
    process: spawned,
    next,
    call: command => {
      spawned.stdin.write(`${command}\n`)
      return next()
    },
    kill: () => {
      spawned.kill('SIGKILL')
      return ended
    },
  }
  children.push(child)
  assert.deepEqual(await next(), { ready: true })
  return child
}

describe('a data directory', () => {
  it('is created with its parents, without a cluster and with a random store ID', async () => {
    const path = join(newPath(), 'a', 'b')
    const directory = await open(path)
    assert.equal(directory.path, path)
    assert.equal(directory.isNew, true)
    const { storeId, ...rest } = directory.identity
    assert.match(storeId, /^[0-9a-f]{32}$/)
    assert.deepEqual(rest, { format: 1, clusterId: null, nodeId: 'node1', startCount: 1 })
    directory.close()
    const other = await open(newPath())
    assert.notEqual(other.identity.storeId, storeId)
    other.close()
  })

  it('keeps its IDs and counts every start', async () => {
    const path = newPath()
    const first = await open(path)
    first.setClusterId('cluster-a')
    assert.equal(first.identity.clusterId, 'cluster-a')
    first.close()
    for (const startCount of [2, 3]) {
      const again = await open(path)
      assert.equal(again.isNew, false)
      assert.deepEqual(again.identity, { ...first.identity, startCount })
      again.close()
    }
  })

  it('holds nothing but node.json after a clean stop', async () => {
    assert.deepEqual(readdirSync(await usedDirectory()), ['node.json'])
  })

  it('is opened for its current node if no ID is given, and is never created in that case', async () => {
    const path = await usedDirectory()
    const directory = await open(path, null)
    assert.equal(directory.identity.nodeId, 'node1')
    directory.close()
    await rejection(newDirectory(), /empty and holds no node/, null)
    const absent = newPath()
    await rejection(absent, /does not exist/, null)
    assert.equal(existsSync(absent), false)
  })

  it('belongs to one cluster forever', async () => {
    const directory = await open(await usedDirectory())
    directory.setClusterId('cluster-a')
    assert.throws(
      () => directory.setClusterId('cluster-b'),
      error => isError(error, 'DATA_DIR') && /cluster cluster-a, not to cluster-b/.test(error.message),
    )
    assert.throws(
      () => directory.setClusterId('a b'),
      error => isError(error, 'INVALID_ARGUMENT'),
    )
    assert.equal(directory.identity.clusterId, 'cluster-a')
    directory.close()
  })

  it('reports a failure to write the cluster ID, then and on every later call', async () => {
    const path = newPath()
    const directory = await open(path)
    mkdirSync(join(path, 'node.json.tmp'))
    const isFailed = (error: unknown) => isError(error, 'STORAGE_FAILED') && /node\.json/.test(error.message)
    assert.throws(() => directory.setClusterId('cluster-a'), isFailed)
    rmSync(join(path, 'node.json.tmp'), { recursive: true })
    assert.throws(() => directory.setClusterId('cluster-a'), isFailed)
    assert.equal(directory.identity.clusterId, null)
    directory.close()
  })

  it('of another node is rejected, and the error names both nodes', async () => {
    await rejection(await usedDirectory(), /belongs to node node1, not to node2/, 'node2')
  })

  it('of a newer format is rejected, and the error names both formats', async () => {
    const path = newDirectory()
    const text = '{"format":7,"somethingNew":true}'
    writeFileSync(nodeFile(path), text)
    await rejection(path, /format 7, but this release supports format 1/)
    assert.equal(readFileSync(nodeFile(path), 'utf8'), text)
  })

  it('that is not empty and has no node.json is rejected and left unchanged', async () => {
    const path = newDirectory()
    for (const name of ['d', 'c', 'b', 'a']) writeFileSync(join(path, name), name)
    await rejection(path, /no node\.json and is not empty \(a, b, c, …\)/)
    assert.deepEqual(readdirSync(path), ['a', 'b', 'c', 'd'])
  })

  it('may contain lost+found, logs and the leftovers of a crash before node.json was written', async () => {
    const path = newDirectory()
    mkdirSync(join(path, 'lost+found'))
    mkdirSync(join(path, 'logs'))
    writeFileSync(join(path, 'node.json.tmp'), '{"for')
    await leaveDeadSocket(join(path, `LOCK.${'a'.repeat(32)}`))
    await leaveDeadSocket(join(path, 'LOCK'))
    const directory = await open(path)
    assert.equal(directory.isNew, true)
    assert.ok(existsSync(join(path, 'node.json')))
    directory.close()
  })

  it('is rejected with the reason if it or one of its parents is not a directory', async () => {
    const file = newPath()
    writeFileSync(file, 'x')
    await rejection(file, /not a directory/)
    await rejection(join(file, 'below'), /ENOTDIR: not a directory/)
    const loop = newPath()
    symlinkSync(loop, loop)
    await rejection(loop, /ELOOP/)
    assert.equal(readFileSync(file, 'utf8'), 'x')
  })

  it('is rejected with the reason if its user may not read or write it', async () => {
    const path = await usedDirectory()
    const child = await start()
    // Root bypasses permissions, so the child switches to another user now that it has loaded its program.
    if (process.getuid!() === 0) {
      chmodSync(root, 0o755)
      await child.call('user 65534')
    }
    chmodSync(path, 0o555)
    assert.match(
      String((await child.call(`open ${path}`)).refused),
      /can't be written: EACCES: permission denied/,
    )
    chmodSync(path, 0o000)
    assert.match(
      String((await child.call(`open ${path}`)).refused),
      /can't be read: EACCES: permission denied/,
    )
    chmodSync(path, 0o777)
    chmodSync(nodeFile(path), 0o000)
    const { refused: rejected } = await child.call(`open ${path}`)
    assert.match(String(rejected), /node\.json can't be read: EACCES: permission denied/)
    assert.deepEqual(readdirSync(path), ['node.json'])
    await child.kill()
  })

  it('has an intact node.json after kill -9 at any moment, and a start count that never decreases', async () => {
    const path = newPath()
    let counted = 0
    for (const starts of [1, 7, 20, 40]) {
      const child = await start()
      let last = (await child.call(`count ${path}`)).opened as number
      for (let i = 1; i < starts; i++) last = (await child.next()).opened as number
      await child.kill()
      assert.ok(last > counted)
      const directory = await open(path)
      assert.ok(directory.identity.startCount > last)
      counted = directory.identity.startCount
      directory.close()
    }
  })

  it('draws the store ID from the injected random source', async () => {
    const paths = [newPath(), newPath()]
    const ids = []
    for (const path of paths) {
      const directory = await openDataDirectory({ path, nodeId: 'node1', random: new Prng(7) })
      ids.push(directory.identity.storeId)
      directory.close()
    }
    assert.equal(ids[0], ids[1])
  })
})

describe('node.json', () => {
  it('is never trusted or overwritten if it contains garbage', async () => {
    const path = await usedDirectory()
    const text = readFileSync(nodeFile(path), 'utf8')
    const cases: readonly (readonly [string | Uint8Array, RegExp])[] = [
      ['', /is empty/],
      ['garbage', /not valid JSON/],
      [text.slice(0, -3), /not valid JSON/],
      [new Uint8Array(300), /not valid JSON/],
      [Uint8Array.of(0x22, 0xff, 0x22), /not valid JSON/],
      ['null', /not a JSON object/],
      ['[1]', /not a JSON object/],
      ['{}', /"format" is not a version number/],
      [text.replace('"format": 1', '"format": "1"'), /"format" is not a version number/],
      [text.replace('"format": 1', '"format": 0'), /"format" is not a version number/],
      [text.replace('"nodeId": "node1"', '"node": "node1"'), /"nodeId" is missing/],
      [text.replace('node1', 'no/de'), /"nodeId" is not valid/],
      [text.replace(/"storeId": "./, '"storeId": "x'), /"storeId" is not valid/],
      [text.replace('"startCount": 1', '"startCount": 1.5'), /"startCount" is not valid/],
      [text.replace('"startCount": 1', '"startCount": 2'), /checksum is wrong/],
      [text.replace('"cluster-a"', 'null'), /checksum is wrong/],
      [text.replace('{', '{ "toString": 1,'), /"toString" is an unknown field/],
      [text.padEnd(5000), /longer than 4096 bytes/],
    ]
    for (const [content, reason] of cases) {
      const bytes = Buffer.from(content as string)
      assert.notEqual(bytes.toString(), text)
      writeFileSync(nodeFile(path), bytes)
      await rejection(path, reason)
      await rejection(path, /^node\.json is damaged: .*; nothing was changed/)
      assert.deepEqual(readFileSync(nodeFile(path)), bytes)
      assert.deepEqual(readdirSync(path), ['node.json'])
    }
    writeFileSync(nodeFile(path), text)
    const directory = await open(path)
    assert.equal(directory.identity.startCount, 2)
    directory.close()
  })

  it('detects every flipped bit that changes its meaning', async () => {
    const bytes = readFileSync(nodeFile(await usedDirectory()))
    const whole = parseIdentity(bytes)
    assert.equal(typeof whole, 'object')
    for (let bit = 0; bit < bytes.length * 8; bit++) {
      const flipped = Buffer.from(bytes)
      flipped[bit >> 3]! ^= 1 << (bit & 7)
      const parsed = parseIdentity(flipped)
      if (typeof parsed !== 'string') assert.deepEqual(parsed, whole)
    }
  })

  it('is rejected without a crash, whatever it contains', () => {
    fc.assert(
      fc.property(
        fc.oneof(
          fc.uint8Array(),
          fc.json().map(text => Buffer.from(text)),
        ),
        bytes => {
          assert.equal(typeof parseIdentity(bytes), 'string')
        },
      ),
    )
  })
})

describe('the lock of a data directory', () => {
  it('rejects a second process, and a second open by the same process', async () => {
    const path = newPath()
    const directory = await open(path)
    const before = readFileSync(nodeFile(path))
    const child = await start()
    const { refused: message } = await child.call(`open ${path}`)
    assert.equal(message, `data directory ${path}: another process holds it`)
    await rejection(path, /another process holds it/)
    assert.deepEqual(readFileSync(nodeFile(path)), before)
    assert.deepEqual(readdirSync(path).sort(), ['node.json'])
    directory.close()
    directory.close()
    assert.deepEqual(await child.call(`open ${path}`), { opened: 2 })
    assert.deepEqual(await child.call('close'), { closed: true })
    await child.kill()
  })

  it('is held by a stopped process and freed by kill -9', async () => {
    const path = newPath()
    const child = await start()
    assert.deepEqual(await child.call(`open ${path}`), { opened: 1 })
    child.process.kill('SIGSTOP')
    assert.deepEqual(lockDirectory(path), { kind: 'rejected', reason: 'another process holds it' })
    await child.kill()
    const directory = await open(path)
    assert.equal(directory.identity.startCount, 2)
    directory.close()
  })

  it('goes to exactly one of five contenders each time its holder is killed', async () => {
    const path = newPath()
    const starters = await Promise.all(Array.from({ length: 5 }, () => start()))
    let holder = await start()
    assert.deepEqual(await holder.call(`open ${path}`), { opened: 1 })
    await holder.kill()
    for (let round = 0; round < 40; round++) {
      const responses = await Promise.all(starters.map(starter => starter.call(`open ${path}`)))
      const winners = starters.filter((_, i) => 'opened' in responses[i]!)
      assert.equal(winners.length, 1, JSON.stringify(responses))
      assert.equal(responses.find(response => 'opened' in response)!.opened, round + 2)
      for (const { refused: rejected } of responses) {
        if (rejected !== undefined) assert.match(String(rejected), /another process/)
      }
      holder = winners[0]!
      assert.deepEqual(readdirSync(path).sort(), ['node.json'])
      await holder.call('close')
    }
    await Promise.all(starters.map(starter => starter.kill()))
  })

  it('goes to exactly one of many contenders in one process', () => {
    const path = newDirectory()
    for (let round = 0; round < 20; round++) {
      const results = Array.from({ length: 20 }, () => lockDirectory(path))
      const won = results.filter(result => result.kind === 'locked')
      assert.equal(won.length, 1)
      won[0]!.release()
      assert.deepEqual(readdirSync(path), [])
    }
  })

  it('works under a path that is longer than a socket address', async () => {
    const path = join(newPath(), 'x'.repeat(150), 'é'.repeat(100))
    const directory = await open(path)
    await rejection(path, /another process holds it/)
    const child = await start()
    assert.match(String((await child.call(`open ${path}`)).refused), /another process holds it/)
    directory.close()
    assert.deepEqual(await child.call(`open ${path}`), { opened: 2 })
    await child.kill()
    const again = await open(path)
    assert.equal(again.identity.startCount, 3)
    again.close()
  })

  it('is the same for every name of a path', async () => {
    const path = newPath()
    const directory = await open(path)
    const link = newPath()
    symlinkSync(path, link)
    await rejection(link, /another process holds it/)
    directory.close()
  })

  const unshare = ['unshare', '--net', '--pid', '--ipc', '--uts', '--fork', '--kill-child']
  const canUnshare =
    process.platform === 'linux' && spawnSync(unshare[0]!, [...unshare.slice(1), 'true']).status === 0
  it('works across containers that share a volume', { skip: !canUnshare && 'needs unshare' }, async () => {
    const path = newPath()
    const container = await start(unshare)
    assert.deepEqual(await container.call(`open ${path}`), { opened: 1 })
    await rejection(path, /another process holds it/)
    await container.kill()
    const directory = await open(path)
    assert.match(
      String((await (await start(unshare)).call(`open ${path}`)).refused),
      /another process holds it/,
    )
    directory.close()
  })

  it('does not keep its process alive', () => {
    const script = `
      import { openDataDirectory } from ${JSON.stringify(join(import.meta.dirname, '../../src/storage/data-directory.ts'))}
      import { Prng } from ${JSON.stringify(join(import.meta.dirname, '../../src/base/lib/prng.ts'))}
      await openDataDirectory({ path: ${JSON.stringify(newPath())}, nodeId: 'node1', random: new Prng(1) })
      console.log('opened')`
    const args = ['--import', 'tsx', '--input-type=module', '--eval', script]
    const { status, stdout } = spawnSync(process.execPath, args, { timeout: 20_000, encoding: 'utf8' })
    assert.deepEqual({ status, stdout }, { status: 0, stdout: 'opened\n' })
  })

  it('leaves no descriptor open', { skip: !existsSync('/proc/self/fd') }, async () => {
    const path = newPath()
    const count = () => readdirSync('/proc/self/fd').length
    const once = async () => {
      const directory = await open(path)
      await rejection(path, /holds it/)
      directory.close()
      await new Promise(settle => setImmediate(settle))
    }
    await once()
    const before = count()
    for (let i = 0; i < 20; i++) await once()
    assert.ok(count() <= before + 1, `${before} → ${count()}`)
  })
})

describe('the clean shutdown flag of a data directory', () => {
  it('is set only by a clean close', async () => {
    const path = newPath()
    const first = await open(path)
    assert.equal(first.wasClean, true, 'a new one holds nothing half-way')
    first.close(true)
    const second = await open(path)
    assert.equal(second.wasClean, true)
    second.close(false)
    const third = await open(path)
    assert.equal(third.wasClean, false)
    third.close(true)
    const child = await start()
    await child.call(`open ${path}`)
    await child.kill()
    assert.equal((await open(path)).wasClean, false, 'kill -9 of its last user')
  })
})

describe('the directory of a node that has left', () => {
  for (const moved of [[], ['journal'], ['journal', 'state'], ['journal', 'state', 'node.json']])
    it(`starts a new node if a crash has left ${moved.length} of its 3 names moved`, async () => {
      const path = await usedDirectory()
      for (const name of ['journal', 'state', 'lost+found']) mkdirSync(join(path, name))
      const left = setAside(path)
      for (const name of moved) renameSync(join(path, name), join(`${left}.new`, name))
      const directory = await open(path)
      directory.close()
      assert.deepEqual([directory.isNew, directory.identity.clusterId], [true, null])
      assert.deepEqual(readdirSync(left).sort(), ['journal', 'node.json', 'state'])
      assert.ok(existsSync(join(path, 'lost+found')))
    })
})
