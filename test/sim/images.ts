/**
 * Restores every shard of a new cluster from an image, while nodes crash, lose their connections, fill their disks, join, and
 * pass on leadership. A client saves a geo object in each shard meanwhile, and sometimes a key. The restore is that of this
 * release, which loads or merges keys, or that of release 0.6, whose image also has a partition. Each shard then gets
 * another partition from a second image (partition-images.ts).
 *
 * - A replica whose log has an image entry has the image's files, and a majority has them when the restore reports success.
 * - A shard has all of its image or, if it was occupied, nothing. It keeps what the client wrote, and its revisions rise.
 * - No replica halts, all end up equal, and every image is deleted.
 */
import { Filter } from '../../src/backup/restore/filter.ts'
import { ImageUpload } from '../../src/backup/restore/image-upload.ts'
import { type KeyTarget, restoreKeys } from '../../src/backup/restore/keys/restore-keys.ts'
import { hasCode } from '../../src/base/errors.ts'
import { type Bytes, emptyBytes, fromUtf8 } from '../../src/base/lib/bytes.ts'
import { Prng } from '../../src/base/lib/prng.ts'
import type { ImageService, InstallOutcome } from '../../src/cluster/node/backup/ports.ts'
import { execute, plainCall } from '../../src/cluster/node/ports.ts'
import type { ReplicaState, Snapshot } from '../../src/cluster/shard/ports.ts'
import type { Replica } from '../../src/cluster/shard/replica/replica.ts'
import { encodeEnvelope, isImageEntry } from '../../src/core/commands/machine/envelope.ts'
import { decodeImageEntry } from '../../src/core/commands/machine/image-entry.ts'
import { StateMachine } from '../../src/core/commands/machine/machine.ts'
import { commands } from '../../src/core/commands/table.ts'
import { allRows, type Image, imageParts, isImageRow } from '../../src/core/keyspace/rows/image.ts'
import { decodeHeader, prefixes } from '../../src/core/keyspace/rows/rows.ts'
import { encodeRecord } from '../../src/core/keyspace/streams/record.ts'
import { imageDirectory, imagesDirectory } from '../../src/storage/images/image-blocks.ts'
import { heapMapper } from '../../src/storage/log/mapped-file.ts'
import { WarmSegments } from '../../src/storage/log/warm-segments.ts'
import { isRowsPart } from '../../src/storage/state/snapshots/snapshot-format.ts'
import { linesOf } from '../backup/one-shard.ts'
import { sourceOf } from '../backup/restore/keys/shards.ts'
import { packedRows } from '../backup/rows-part.ts'
import { plain, toBytes } from '../core/commands/shard.ts'
import { MemoryDisk, MemoryStateStore } from '../storage/state/memory-state.ts'
import { SimDisk } from '../support/sim-disk.ts'
import { withinTime } from './backups.ts'
import { keyIn } from './fork.ts'
import { addPartition, checkPartition } from './partition-images.ts'
import { SimCluster, type SimMachine } from './sim-cluster.ts'

const shardCount = 2
const restoreId = '0123456789abcdef'
const sourceRevision = 1_000_000
const chaosMsMax = 8_000
/** An image without an entry is deleted after a minute. */
const cleanUpMs = 75_000

/** Returns what went wrong, or null. */
export async function runImages(seed: number): Promise<string | null> {
  const scene = new Scene(seed)
  const found = await scene.play()
  const wrong = scene.violation ?? found
  return wrong === null ? null : `restoring images: ${wrong}`
}

interface Source {
  readonly state: ReplicaState
  readonly snapshot: Snapshot
}

class Scene {
  private readonly cluster: SimCluster
  private readonly random: Prng
  private readonly outcomes = new Map<number, InstallOutcome>()
  /** The shards in which a client has tried to set a key, and whether that was acknowledged. */
  private readonly intruded = new Map<number, boolean>()
  private readonly geoSaved = new Set<number>()
  private readonly extended = new Set<number>()
  private readonly proposed = new Set<string>()
  private isCalm = false
  private readonly isOfLevel6: boolean

  constructor(seed: number) {
    this.random = new Prng(seed)
    this.isOfLevel6 = this.random.next() < 0.4
    this.cluster = new SimCluster(seed, { isWatched: true, shardCount, streamSegmentBytes: 600 })
  }

  get violation(): string | null {
    return this.cluster.invariants!.violations[0] ?? this.cluster.violations[0] ?? null
  }

  async play(): Promise<string | null> {
    const { cluster, random } = this
    const { machines, world } = cluster
    if (!(await cluster.boot(3 + random.below(2)))) return 'the cluster did not form'
    const sources: Source[] = []
    void (async () => {
      for (let shard = 0; shard < shardCount; shard++) sources.push(await this.createSource(shard))
    })()
    await this.run(5_000, () => sources.length === shardCount)
    for (const machine of machines) machine.diskBytesPerSecond = random.next() < 0.5 ? 20_000 : 1e9
    // This node misses the distribution, and meets the entry in an append.
    if (random.next() < 0.7) this.pick(machines).crash()
    for (const shard of sources.keys()) {
      world.at(random.below(1_500), () => void this.restore(shard, sources))
      world.at(random.below(1_500), () => void this.intrude(shard))
    }
    const untilMs = world.nowMs + chaosMsMax
    for (
      let faultMs = world.nowMs + random.below(2_000);
      world.nowMs < untilMs && this.violation === null;
    ) {
      await this.run(faultMs - world.nowMs, () => this.hasNewEntry())
      this.fault(world.nowMs < faultMs)
      faultMs = world.nowMs + 100 + random.below(2_000)
    }
    this.isCalm = true
    cluster.network.heal()
    for (const machine of machines) this.start(machine)
    const isDone = () => this.extended.size === shardCount && this.isLevel()
    if (!(await this.run(120_000, isDone))) return `no end: ${JSON.stringify(cluster.describe())}`
    const hasImages = () => machines.some(({ disk }) => disk.list(imagesDirectory).length > 0)
    if (!(await this.run(cleanUpMs, () => !hasImages() && this.isLevel())))
      return 'an image was never deleted'
    cluster.compareReplicas()
    for (const { node } of machines)
      for (const replica of node!.host.all()) {
        const wrong = replica.group < shardCount ? this.check(replica, sources[replica.group]!) : null
        if (wrong !== null) return `replica ${replica.id} of shard ${replica.group} ${wrong}`
      }
    return null
  }

  /** A shard of another cluster, with strings, a list, a key in another database, and a partition. */
  private async createSource(shard: number): Promise<Source> {
    const schedule = (run: () => void) => this.cluster.world.at(0, run)
    const disk = new SimDisk({ schedule })
    const random = new Prng(shard)
    const recordContext = {
      disk,
      map: heapMapper(disk),
      random,
      warm: new WarmSegments(2),
      segmentBytesMax: 600,
    }
    const store = new MemoryStateStore({ stateDisk: new MemoryDisk(), schedule, random, recordContext })
    const state = store.open(1)
    const machine = new StateMachine(state, commands)
    let index = sourceRevision - 100
    const apply = (database: number, command: string, ...given: (string | Bytes)[]) => {
      const args = given.map(each => (typeof each === 'string' ? fromUtf8(each) : each))
      const operations = [{ command, args }]
      machine.apply(
        ++index,
        encodeEnvelope({ timestampMs: 1, session: null, level: 6, database, operations }),
      )
    }
    const tag = tagOf(shard)
    for (let i = 0; i < 10; i++) {
      apply(0, 'MSET', `${tag}${i}`, random.bytes(300))
      apply(0, 'RPUSH', `${tag}list`, String(i))
      const record = encodeRecord({ value: random.bytes(200), key: null, headers: [], type: 0 })
      apply(0, 'STREAM.APPEND', `${tag}s`, '1', '98', record)
    }
    apply(2 + shard, 'MSET', `${tag}other`, 'x')
    await state.checkpoint({ index, term: 1, configuration: emptyBytes })
    return { state, snapshot: await state.takeSnapshot() }
  }

  /** Starts over after every failure, like an operator who runs `restore` again. */
  private async restore(shard: number, sources: readonly Source[]): Promise<void> {
    for (;;) {
      await this.pause(50)
      const machine = this.pick(this.cluster.machines)
      const { node } = machine
      if (node === null) continue
      // The object of a process that has crashed would still write to the disk, unknown to the next process.
      const call = <Result>(start: () => Promise<Result>) =>
        machine.node === node
          ? withinTime(this.cluster, start())
          : Promise.reject(new Error('the connection is closed'))
      const service: ImageService = {
        write: chunk => call(() => node.images.write(chunk)),
        install: async request => {
          for (let attempt = 1; ; attempt++)
            try {
              return await call(() => node.images.install(request))
            } catch (error) {
              if (attempt === 10 || !hasCode(error, 'NO_LEADER', 'UNREACHABLE', 'NOT_READY')) throw error
              await this.pause(200)
            }
        },
      }
      const run: KeyTarget['run'] = async (command, args) => {
        // A sweep can come between two slices.
        await this.pause(this.random.below(command === 'IMAGE.MERGE' ? 3_000 : 100))
        return plain((await call(() => execute(node, plainCall(command, args.map(toBytes), 3_000)))).reply)
      }
      try {
        if (this.outcomes.has(shard)) {
          const upload = new ImageUpload(service, restoreId)
          if (!(await addPartition(shard, sources[shard]!, { upload, execute: run })))
            this.cluster.violations.push(`shard ${shard} has rejected a partition`)
          this.extended.add(shard)
          return
        }
        if (this.isOfLevel6) await this.restoreAtLevel6(shard, sources[shard]!, service)
        else await this.restoreKeys(shard, sources, service, run)
      } catch (error) {
        const isExpected = hasCode(error) ? error.code !== 'CORRUPT' : (error as Error).name === 'Error'
        if (!isExpected) this.cluster.violations.push(String((error as Error).stack))
      }
    }
  }

  private async restoreAtLevel6(
    shard: number,
    { state, snapshot }: Source,
    service: ImageService,
  ): Promise<void> {
    const upload = new ImageUpload(service, restoreId)
    for (const row of state.range(...allRows)) {
      const part = row[0].startsWith(prefixes.partition) ? imageParts.patch : imageParts.rows
      if (isImageRow(Buffer.from(row[0], 'latin1'), 0, row[0].length))
        await upload.add(part, packedRows([row]))
    }
    for (const { name, bytes } of snapshot.manifest.parts)
      if (!isRowsPart(name)) await upload.add(name, snapshot.read(name, 0, bytes))
    this.outcomes.set(shard, await upload.install(shard, sourceRevision))
    this.checkDurable(shard)
  }

  private async restoreKeys(
    shard: number,
    sources: readonly Source[],
    service: ImageService,
    run: KeyTarget['run'],
  ): Promise<void> {
    await run('KEY.RAISE', [String(sourceRevision)])
    const images = {
      describe: async () => ({ shardCount, shardEpoch: 0, timeMs: 0 }),
      // A shard that has a key rejects the image, and the restore then merges it.
      isVacant: async () => true,
      nodeFor: async () => service,
      close: () => {},
    }
    await restoreKeys(
      { images, run },
      {
        sources: sources.map(({ state }, number) => sourceOf(state, number)),
        sourceCount: shardCount,
        filter: new Filter({ prefixes: [], streams: [], as: null }),
        overwrite: true,
        isDryRun: false,
        done: new Set([1 - shard]),
        onDone: async (_shard, { loaded }) => {
          this.outcomes.set(shard, 'installed')
          if (loaded === 1) this.checkDurable(shard)
        },
        onProgress: () => {},
      },
    )
  }

  private async intrude(shard: number): Promise<void> {
    const { node } = this.pick(this.cluster.machines)
    const succeeds = (command: string, ...args: string[]) =>
      withinTime(this.cluster, execute(node!, plainCall(command, args.map(fromUtf8), 3_000))).then(
        () => true,
        () => false,
      )
    if (node === null) return
    if (await succeeds('GEO.SAVE', 'cars', tagOf(shard), '1', '2')) this.geoSaved.add(shard)
    if (this.random.next() < (this.isOfLevel6 ? 0.8 : 0.6)) return
    this.intruded.set(shard, false)
    this.intruded.set(shard, await succeeds('SET', `${tagOf(shard)}own`, 'x'))
  }

  /** With `isAtEntry`, a leader has just proposed an image entry. */
  private fault(isAtEntry: boolean): void {
    const { cluster, random } = this
    const { machines, network, world } = cluster
    const victim = this.pick(machines)
    const later = (run: () => void) => world.at(200 + random.below(2_500), run)
    const crash = (machine: SimMachine) => {
      machine.crash()
      later(() => this.start(machine))
    }
    for (const machine of machines) if (random.next() < 0.5) this.start(machine)
    const draw = random.next()
    if (draw < 0.25) crash(victim)
    else if (draw < 0.45)
      world.at(isAtEntry ? random.below(30) : 0, () => this.isCalm || machines.forEach(crash))
    else if (draw < 0.6) {
      network.isolate(victim.address)
      later(() => network.heal())
    } else if (draw < 0.7 && victim.isHealthy) later(victim.disk.fill(random.below(8_000)))
    else if (draw < 0.8 && machines.length < 5) this.start(cluster.add())
    else for (const { node } of machines) node?.controller.transfer(random.below(shardCount), victim.nodeId)
  }

  private start(machine: SimMachine): void {
    const seeds = this.cluster.machines.filter(each => each !== machine).map(({ address }) => address)
    if (machine.node === null) machine.start({ seeds }).catch(() => {})
  }

  /** Also checks that every log's images are on its disk. */
  private hasNewEntry(): boolean {
    const before = this.proposed.size
    const machine = this.cluster.machines.find(each => each === this.cluster.world.current)
    for (const replica of machine?.node?.host.all() ?? [])
      for (const image of replica.group < shardCount ? imagesIn(replica) : []) {
        this.proposed.add(image.id)
        if (!hasFiles(machine!, image))
          this.cluster.violations.push(`replica ${replica.id} has an entry without its image`)
      }
    return this.proposed.size > before || this.violation !== null
  }

  private checkDurable(shard: number): void {
    const { machines } = this.cluster
    if (this.outcomes.get(shard) !== 'installed' || machines.some(({ node }) => node === null)) return
    const replicas = machines.flatMap(({ node }) => node!.host.group(shard) ?? [])
    const holders = replicas.filter(
      each => imagesIn(each).length > 0 || each.state.get('cimage') !== undefined,
    )
    if (holders.length < 2) this.cluster.violations.push(`only one replica has the image of shard ${shard}`)
  }

  /** Whether the cluster has settled, and all replicas of each shard have applied the same entries. */
  private isLevel(): boolean {
    const { machines } = this.cluster
    if (machines.some(({ node }) => node === null)) {
      // A full disk can end a process.
      for (const machine of machines) this.start(machine)
      return false
    }
    const replicas = machines.flatMap(({ node }) => [...node!.host.all()])
    const isLevel = (one: Replica) =>
      !one.isPartial &&
      replicas.every(each => each.group !== one.group || each.raft.lastIndex === one.appliedIndex)
    return replicas.every(isLevel) && this.cluster.isSettled(machines.length)
  }

  private check(replica: Replica, source: Source): string | null {
    const { group, state, halted } = replica
    if (halted !== null) return `has halted: ${halted}`
    const wrong = checkPartition(state, source.state)
    if (wrong !== null) return wrong
    const isOwn = (line: string) => line.includes(`${tagOf(group)}own`)
    const lines = linesOf(state)
    if (this.intruded.get(group) === true && !lines.some(isOwn)) return 'has lost the key of a client'
    if (this.geoSaved.has(group) && [...state.range('a', 'b')].length === 0) return 'has lost a geo object'
    const restored = lines.filter(line => !isOwn(line)).join()
    if (this.outcomes.get(group) === 'occupied')
      return this.intruded.has(group) && restored === '' ? null : `was called occupied, and has ${restored}`
    const saved = linesOf(source.state).filter(line => this.isOfLevel6 || !line.startsWith('{"stream"'))
    if (restored !== saved.join()) return 'differs from its image'
    const { revision } = decodeHeader(state.get(`${prefixes.header}${tagOf(group)}list`)!)
    return revision > sourceRevision && replica.revision >= revision
      ? null
      : `has a key at revision ${revision}`
  }

  private pick<Item>(items: readonly Item[]): Item {
    return items[this.random.below(items.length)]!
  }

  private pause(ms: number): Promise<void> {
    return new Promise(resolve => this.cluster.world.at(ms, resolve))
  }

  private run(ms: number, isDone: () => boolean): Promise<boolean> {
    const { world } = this.cluster
    return world.run(world.nowMs + ms, () => this.violation !== null || isDone())
  }
}

const tagOf = (shard: number) => `{${keyIn(shard, shardCount)}}`

/** The images of the entries that the replica's checkpoint does not cover. */
function imagesIn({ raft, state, halted }: Replica): Image[] {
  const from = Math.max(raft.firstIndex, (state.checkpointed?.index ?? 0) + 1)
  const entries = halted === null ? raft.raft.log.entriesFrom(from, Number.POSITIVE_INFINITY) : null
  return (entries ?? [])
    .filter(({ data }) => isImageEntry(data))
    .map(({ data }) => decodeImageEntry(data).image)
}

function hasFiles({ disk }: SimMachine, { id, parts }: Image): boolean {
  return parts.every(({ name }) => disk.exists(`${imageDirectory(id)}/${name}`))
}
