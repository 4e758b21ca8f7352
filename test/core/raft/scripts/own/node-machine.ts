/**
 * A single node driven by a script: a host with the real journal on a simulated disk, and fake peers. A directive
 * prints these events in the order in which they happen:
 *
 *   write                            a batch goes to the journal: one write, one sync
 *     7: term 2 vote 7 commit 3, entries 2/4 to 2/5      (`nothing`: a response only waits for earlier writes)
 *   synced                           the batch is on disk
 *   n9: 7->9 MsgAppResp Term:2 …     a frame is sent to a node; several messages get one line each
 *   a: 1 at index 5                  a caller gets its result
 *   7 leads in term 2                a replica changes state
 *
 * Directives:
 *   disk                    writes the journal of an earlier run, one frame per line:
 *                           `7 group=3 voters=(7@n1,8@n8) term=1 vote=7 commit=4 entries=1/2..1/5 reset`
 *   rot frame=2 byte=40     flips a bit in that byte of the frame while the process is down
 *   start, restart, kill    control the process; a restart follows kill -9, so only synced data survives
 *   found group=3 replica=7, create group=3 replica=7, destroy replica=7
 *                           with `quiet`, these print only the resulting state
 *   campaign replica=7
 *   propose                 concurrent calls, one per line: `a 7 SET k v session=s/1/1` (session/sequence/acked below)
 *   fill replica=7 session=s from=2 to=1024    makes one call per sequence number and prints a summary
 *   receive from=n9         delivers peer messages, one per line: `MsgApp 9->7 term=2 log=1/1 commit=1 entries=2/2..2/3`;
 *                           a granted vote names the log position of the request: `granted=1/3`
 *   stall, unstall          make the disk hang and resume
 *   checkpoint replica=7
 *   run ms=1000             only advances the time
 *   get replica=7 key=k     reads the replica's local value
 *   status                  prints all replicas of the node
 */

import { emptyBytes, fromUtf8, toUtf8 } from '../../../../../src/base/lib/bytes.ts'
import type { JournalRecord } from '../../../../../src/cluster/shard/ports.ts'
import { encodeConfiguration, noConfState } from '../../../../../src/cluster/shard/replica/configuration.ts'
import type { Replica } from '../../../../../src/cluster/shard/replica/replica.ts'
import { decodeEntry } from '../../../../../src/core/commands/machine/envelope.ts'
import { encodePosition } from '../../../../../src/core/raft/position.ts'
import { draft, type Entry, type Message, type MessageKind } from '../../../../../src/core/raft/types.ts'
import { firstSegment, type ProcessRun, SingleHost } from '../../../../cluster/shard/single-host.ts'
import { watchJournal } from '../../../../sim/watched.ts'
import { argOf, argsOf, type Directive } from '../datadriven.ts'
import { describeMessage } from '../describe.ts'
import { describeSettled, parseCall, peek, request, Sessions } from './operations.ts'
import type { Machine } from './script.ts'

/** Long enough for a write and all of its effects, but shorter than a tick. */
const settleMs = 20
/** How long a caller waits. */
const deadlineMs = 5_000

class WatchedHost extends SingleHost {
  readonly happened: string[] = []
  isQuiet = false

  private report(...lines: readonly string[]): void {
    if (!this.isQuiet) this.happened.push(...lines)
  }

  override open(): ProcessRun {
    const incarnation = super.open()
    watchJournal(incarnation.journal, {
      writing: batch =>
        this.report(
          'write',
          ...[...batch].sort((a, b) => a.replica - b.replica).map(record => `  ${describeRecord(record)}`),
        ),
      written: () => this.report('synced'),
      removing: () => {},
      removed: replica => this.report(`tombstone of ${replica} synced`),
    })
    // Frames are recorded as they are sent, so that they appear in order with the writes around them.
    const { sent } = incarnation
    const push = sent.push.bind(sent)
    sent.push = (...frames) => {
      for (const { node, frame } of frames)
        this.report(
          ...describeFrame(
            node,
            frame.map(({ message }) => message),
          ),
        )
      return push(...frames)
    }
    return incarnation
  }
}

export class NodeMachine implements Machine {
  private readonly host = new WatchedHost()
  private readonly sessions = new Sessions()
  private readonly frames: number[] = []
  /** The last printed state of each replica. */
  private output = new Map<number, string>()
  private isRunning = false

  async run(directive: Directive): Promise<readonly string[]> {
    const { happened } = this.host
    happened.length = 0
    this.host.isQuiet = directive.args.some(({ key }) => key === 'quiet')
    await this.act(directive)
    if (this.isRunning) {
      await this.host.run(settleMs)
      this.host.isQuiet = false
      this.reportReplicas()
    }
    return [...happened]
  }

  private async act(directive: Directive): Promise<void> {
    const { host } = this
    const replica = Number(argOf(directive, 'replica') ?? 0)
    switch (directive.name) {
      case 'disk':
        return this.leave(directive.input)
      case 'rot':
        return this.corrupt(Number(argOf(directive, 'frame')), Number(argOf(directive, 'byte')))
      case 'kill':
        return this.kill()
      case 'restart':
        this.kill()
        return this.start()
      case 'start':
        return this.start()
      case 'found':
        return this.soon(host.host.replicas.found(groupOf(directive), replica))
      case 'create':
        return this.soon(host.host.replicas.create(groupOf(directive), replica))
      case 'destroy':
        return this.soon(host.host.destroy(replica))
      case 'campaign':
        this.at(replica).raft.campaign()
        return host.host.touch(this.at(replica))
      case 'propose':
        return this.propose(directive.input)
      case 'fill':
        return this.fill(directive, replica)
      case 'receive':
        return this.receive(directive)
      case 'stall':
        return host.disk.stall()
      case 'unstall':
        return host.disk.unstall()
      case 'checkpoint':
        return this.checkpoint(replica)
      case 'run':
        await host.run(Number(argOf(directive, 'ms')) - settleMs)
        return
      case 'get': {
        const key = argOf(directive, 'key') ?? ''
        host.happened.push(peek(this.at(replica), key))
        return
      }
      case 'status':
        this.output.clear()
        if (this.replicaStates().size === 0) host.happened.push('no replicas')
        return
      default:
        throw new Error(`unknown directive ${directive.name}`)
    }
  }

  private at(id: number): Replica {
    const replica = this.host.host.replica(id)
    if (replica === undefined) throw new Error(`no replica ${id} here`)
    return replica
  }

  /** Waits only briefly, because the promise may depend on a hung disk and the script must continue. */
  private async soon(promise: Promise<void>): Promise<void> {
    promise.catch((error: Error) => void this.host.happened.push(`failed: ${error.message}`))
    await this.host.run(settleMs)
  }

  private async leave(lines: readonly string[]): Promise<void> {
    this.host.open()
    this.host.isQuiet = true
    for (const line of lines) {
      const before = this.host.journalBytes()
      await this.host.write(parseRecord(line))
      const after = this.host.journalBytes()
      this.frames.push(after.findIndex((byte, i) => byte !== before[i]))
    }
    this.host.kill()
    this.host.isQuiet = false
  }

  private corrupt(frame: number, byte: number): void {
    const at = this.frames[frame - 1]
    if (at === undefined || this.isRunning) throw new Error('no such frame, or a process runs')
    this.host.disk.flipBit(firstSegment, at + byte)
  }

  private kill(): void {
    this.host.kill()
    this.isRunning = false
    this.output.clear()
  }

  private start(): void {
    this.host.start()
    this.isRunning = true
  }

  private propose(lines: readonly string[]): void {
    const { clock, host } = this.host.incarnation
    for (const line of lines) {
      const call = parseCall(line)
      const replica = this.at(Number(call.where))
      const session = this.sessions.use(call.session, clock.wall())
      request(replica, call, session, clock.now() + deadlineMs, settled => {
        this.host.happened.push(`${call.caller}: ${describeSettled(settled, true)}`)
      })
      host.touch(replica)
    }
  }

  private async fill(directive: Directive, replica: number): Promise<void> {
    const { clock, host } = this.host.incarnation
    const name = argOf(directive, 'session') ?? ''
    const reported = new Map<string, number>()
    this.host.isQuiet = true
    let left = 0
    for (let n = Number(argOf(directive, 'from')); n <= Number(argOf(directive, 'to')); n++) {
      const call = parseCall(`a ${replica} INCR n session=${name}/${n}/1`)
      const session = this.sessions.use(call.session, clock.wall())
      left++
      request(this.at(replica), call, session, clock.now() + deadlineMs, settled => {
        left--
        const outcome = settled.ok ? 'done' : describeSettled(settled, false)
        reported.set(outcome, (reported.get(outcome) ?? 0) + 1)
      })
    }
    host.touch(this.at(replica))
    await this.host.run(deadlineMs, () => left === 0)
    for (const [outcome, count] of reported) this.host.happened.push(`${count} ${outcome}`)
  }

  private receive(directive: Directive): void {
    const messages = directive.input.map(parseMessage)
    // The group of a peer's message is not used for lookups, because the replica ID is enough.
    this.host.host.receive(
      argOf(directive, 'from') ?? '',
      messages.map(message => ({ group: 0, message })),
    )
  }

  private async checkpoint(id: number): Promise<void> {
    const replica = this.at(id)
    void this.host.host.checkpointer.checkpoint(replica)
    await this.host.run(settleMs)
    this.host.happened.push(`checkpoint of ${id} at ${replica.state.checkpointed?.index}`)
  }

  private replicaStates(): Map<number, string> {
    const { host } = this.host
    const states = new Map<number, string>()
    for (const replica of host.all()) {
      const { term, lead } = replica.raft
      const led = lead === 0 ? 'has no leader' : `follows ${lead}`
      const role = replica.isLeader ? 'leads' : led
      states.set(replica.id, `${role} in term ${term}, applied ${replica.appliedIndex}`)
    }
    for (const [id, { reason }] of host.replicas.quarantined) states.set(id, `is quarantined: ${reason}`)
    return states
  }

  private reportReplicas(): void {
    const states = this.replicaStates()
    for (const [id, state] of [...states].sort(([a], [b]) => a - b))
      if (this.output.get(id) !== state) this.host.happened.push(`${id} ${state}`)
    for (const id of this.output.keys()) if (!states.has(id)) this.host.happened.push(`${id} is not here`)
    this.output = states
  }
}

const groupOf = (directive: Directive): number => Number(argOf(directive, 'group'))

function describeFrame(node: string, messages: readonly Message[]): string[] {
  const lines = messages.map(message => {
    const entries = message.entries.map(entry => (entry.kind === 'normal' ? readable(entry) : entry))
    return describeMessage({ ...message, entries })
  })
  const [only = ''] = lines
  if (lines.length === 1) return `${node}: ${only}`.split('\n')
  return [`${node}:`, ...lines.flatMap(line => line.split('\n')).map(line => `  ${line}`)]
}

/** Replaces the entry's bytes with the text of its commands. */
function readable(entry: Entry): Entry {
  if (entry.data.byteLength === 0) return entry
  const operations = decodeEntry(entry.data).flatMap(envelope => envelope.operations)
  const text = operations.map(({ command, args }) => [command, ...args.map(toUtf8)].join(' ')).join('; ')
  return { ...entry, data: fromUtf8(text) }
}

/** Parses the `key=value` words of a line. A bare word is its own value. */
function wordsOf(line: string): Directive {
  return { line: 0, name: '', input: [], expected: [], args: parseWords(line) }
}

function parseWords(line: string): Directive['args'] {
  return line
    .trim()
    .split(/\s+/)
    .map(word => {
      const [, key = word, list, single] = /^([^=]+)(?:=(?:\((.*)\)|(.*)))?$/.exec(word) ?? []
      return { key, values: list?.split(',') ?? (single === undefined ? [] : [single]) }
    })
}

/** `1/2..1/5` → the entries of term 1 from 2 to 5. */
function parseEntries(text: string | null, data = emptyBytes): Entry[] {
  if (text === null) return []
  const [first = '', last = first] = text.split('..')
  const [term = 0, from = 0] = first.split('/').map(Number)
  const to = Number(last.split('/')[1])
  return Array.from({ length: to - from + 1 }, (_, i) => ({ term, index: from + i, kind: 'normal', data }))
}

function parseRecord(line: string): Partial<JournalRecord> & { readonly replica: number } {
  const words = wordsOf(line)
  const replica = Number(words.args[0]?.key)
  const number = (key: string) => Number(argOf(words, key) ?? 0)
  const voters = argsOf(words, 'voters')?.map(voter => voter.split('@')) ?? null
  const term = number('term')
  return {
    replica,
    hardState: term === 0 ? null : { term, vote: number('vote'), commit: number('commit') },
    entries: parseEntries(argOf(words, 'entries')),
    ...(voters === null
      ? {}
      : {
          configuration: encodeConfiguration({
            group: number('group'),
            index: 1,
            operation: 0,
            members: voters.map(([id, node = '']) => ({ replica: Number(id), node })),
            confState: { ...noConfState, voters: voters.map(([id]) => Number(id)) },
          }),
          reset: { index: 1, term: 1 },
        }),
  }
}

function parseMessage(line: string): Message {
  const words = wordsOf(line)
  const [kind, path] = words.args.map(({ key }) => key)
  const [from = 0, to = 0] = (path ?? '').split('->').map(Number)
  const [logTerm = 0, index = 0] = (argOf(words, 'log') ?? '0/0').split('/').map(Number)
  const granted = argOf(words, 'granted')?.split('/').map(Number)
  return {
    ...draft(kind as MessageKind, to, from, Number(argOf(words, 'term'))),
    logTerm,
    index,
    commit: Number(argOf(words, 'commit') ?? 0),
    entries: parseEntries(argOf(words, 'entries')),
    ...(granted === undefined ? {} : { context: encodePosition(granted[1] ?? 0, granted[0] ?? 0) }),
  }
}

function describeRecord({ replica, hardState, entries, configuration, reset }: JournalRecord): string {
  const parts: string[] = []
  if (hardState !== null) {
    const { term, vote, commit } = hardState
    parts.push(`term ${term} vote ${vote} commit ${commit}`)
  }
  const [first, last] = [entries[0], entries.at(-1)]
  if (first !== undefined && last !== undefined)
    parts.push(
      first === last
        ? `entry ${first.term}/${first.index}`
        : `entries ${first.term}/${first.index} to ${last.term}/${last.index}`,
    )
  if (configuration !== undefined) parts.push('configuration')
  if (reset !== undefined) parts.push(`log begins after ${reset.term}/${reset.index}`)
  return `${replica}: ${parts.length === 0 ? 'nothing' : parts.join(', ')}`
}
