/**
 * Runs the interaction scripts: replicas with in-memory storage whose messages, writes and applies happen when the
 * script says so. The logic under test is src/core/raft. This file is only its host.
 */
import { emptyBytes, fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import type { Config, ProposeResult } from '../../../../src/core/raft/raft.ts'
import {
  type ConfChange,
  type ConfState,
  draft,
  type Entry,
  emptyConfState,
  type HardState,
  isLocalTarget,
  type Message,
  type Snapshot,
} from '../../../../src/core/raft/types.ts'
import { MemoryStorage } from '../memory-storage.ts'
import { argOf, argsOf, type Directive, idsOf } from './datadriven.ts'
import {
  describeEntry,
  describeMessage,
  describeProgress,
  describeReady,
  firstForm,
  parseChanges,
  roleNames,
} from './describe.ts'
import { ScriptNode } from './script-node.ts'

/**
 * The options of each directive. Any other option is rejected, because ignoring it would change what the script shows.
 */
const options: Readonly<Record<string, readonly string[]>> = {
  'add-nodes': [
    ...[
      'voters',
      'learners',
      'index',
      'inflight',
      'read-only',
      'async-storage-writes',
      'prevote',
      'checkquorum',
    ],
    ...['max-committed-size-per-ready', 'disable-conf-change-validation', 'step-down-on-removal'],
  ],
  'deliver-msgs': ['drop', 'type'],
  'propose-conf-change': ['v1', 'transition'],
  'set-randomized-election-timeout': ['timeout'],
  stabilize: ['log-level'],
  'transfer-leadership': ['from', 'to'],
}

class Node {
  readonly raw: ScriptNode
  readonly config: Config
  readonly storage: MemoryStorage
  readonly appendWork: Message[] = []
  readonly applyWork: Message[] = []
  /** The configuration that this state machine has applied. */
  private confState: ConfState

  constructor(config: Config, start: Snapshot | null, isAsync: boolean) {
    this.config = config
    this.storage = new MemoryStorage()
    if (start !== null) this.storage.applySnapshot(start)
    this.confState = start?.meta.confState ?? emptyConfState
    this.raw = new ScriptNode(config, this.storage, isAsync)
  }

  write(hardState: HardState | null, entries: readonly Entry[], snapshot: Snapshot | null): void {
    if (hardState !== null) this.storage.hardState = hardState
    if (snapshot !== null) {
      this.storage.applySnapshot(snapshot)
      this.confState = snapshot.meta.confState
    }
    this.storage.append(entries)
  }

  /** The state machine consists of its configuration, so a snapshot is always available. */
  apply(entries: readonly Entry[]): void {
    for (const entry of entries) {
      if (entry.kind === 'confChange')
        this.confState = this.raw.applyConfChange(this.raw.decodeConfChange(entry))
      const { index, term } = entry
      this.storage.saveSnapshot({ meta: { index, term, confState: this.confState }, data: emptyBytes })
    }
  }
}

export class InteractionScript {
  private readonly nodes: Node[] = []
  private messages: Message[] = []
  private isQuiet = false
  private indent = ''
  private lines: string[] = []

  run(directive: Directive): string[] {
    this.lines = []
    this.handle(directive)
    return this.lines.length === 0 ? ['ok'] : this.lines
  }

  private print(...lines: readonly string[]): void {
    if (!this.isQuiet) for (const line of lines) this.lines.push(this.indent + line)
  }

  private under(title: string, body: () => void): void {
    this.print(`> ${title}`)
    this.indent += '  '
    body()
    this.indent = this.indent.slice(2)
  }

  private node(id: number): Node {
    const node = this.nodes[id - 1]
    if (node === undefined) throw new Error(`no node ${id}`)
    return node
  }

  private handle(directive: Directive): void {
    const known = options[directive.name] ?? []
    const unknown = directive.args.find(({ key, values }) => values.length > 0 && !known.includes(key))
    if (unknown !== undefined) throw new Error(`unknown option ${unknown.key} of ${directive.name}`)
    const ids = idsOf(directive)
    const first = () => this.node(ids[0]!)
    const each = (title: string, act: (id: number) => void) => {
      for (const id of ids) {
        if (ids.length === 1) act(id)
        else this.under(`${id} ${title}`, () => act(id))
      }
    }
    switch (directive.name) {
      case 'add-nodes':
        this.addNodes(directive, ids[0]!)
        break
      case 'campaign':
        first().raw.campaign()
        break
      case 'compact':
        first().storage.compact(ids[1]!)
        break
      case 'deliver-msgs':
        this.deliver(ids, false, argOf(directive, 'type'))
        this.deliver((argsOf(directive, 'drop') ?? []).map(Number), true, argOf(directive, 'type'))
        break
      case 'forget-leader':
        first().raw.forgetLeader()
        break
      case 'log-level':
        this.isQuiet = directive.args[0]!.key === 'none'
        break
      case 'process-ready':
        each('handling Ready', id => this.processReady(id))
        break
      case 'process-append-thread':
        each('processing append thread', id => this.processAppend(id))
        break
      case 'process-apply-thread':
        each('processing apply thread', id => this.processApply(id))
        break
      case 'propose':
        this.report(first().raw.propose(fromUtf8(directive.args[1]!.key)))
        break
      case 'propose-conf-change':
        this.report(first().raw.proposeConfChange(changeOf(directive)))
        break
      case 'raft-log':
        this.printLog(first().storage)
        break
      case 'raft-state':
        this.printStates()
        break
      case 'report-unreachable':
        first().raw.reportUnreachable(ids[1]!)
        break
      case 'send-snapshot':
        this.sendSnapshot(ids[0]!, ids[1]!)
        break
      case 'set-randomized-election-timeout':
        first().raw.raft.setElectionTimeout(Number(argOf(directive, 'timeout')))
        break
      case 'stabilize':
        this.stabilize(directive, ids)
        break
      case 'status': {
        const { progress } = first().raw.status()
        this.print(...[...progress].map(([id, one]) => `${id}: ${describeProgress(one)}`))
        break
      }
      case 'tick-election':
      case 'tick-heartbeat': {
        const { raw, config } = first()
        const ticks = directive.name === 'tick-election' ? config.electionTick : config.heartbeatTick
        for (let i = 0; i < ticks; i++) raw.tick()
        break
      }
      case 'transfer-leadership':
        this.node(Number(argOf(directive, 'from'))).raw.transferLeader(Number(argOf(directive, 'to')))
        break
      default:
        throw new Error(`unknown directive ${directive.name}`)
    }
  }

  private addNodes(directive: Directive, count: number): void {
    const index = Number(argOf(directive, 'index') ?? 0)
    const list = (key: string) => (argsOf(directive, key) ?? []).map(Number)
    const isOn = (key: string) => argOf(directive, key) === 'true'
    const confState = { ...emptyConfState, voters: list('voters'), learners: list('learners') }
    const start = index === 0 ? null : { meta: { index, term: 1, confState }, data: emptyBytes }
    for (let i = 0; i < count; i++) {
      const id = this.nodes.length + 1
      const config: Config = {
        id,
        electionTick: 3,
        heartbeatTick: 1,
        random: new Prng(id),
        applied: index,
        maxSizePerMsg: Number.POSITIVE_INFINITY,
        maxCommittedSizePerReady: Number(
          argOf(directive, 'max-committed-size-per-ready') ?? Number.POSITIVE_INFINITY,
        ),
        maxUncommittedEntriesSize: Number.POSITIVE_INFINITY,
        maxInflightMsgs: Number(argOf(directive, 'inflight') ?? 2 ** 31 - 1),
        maxInflightBytes: 0,
        readOnly: readOnlyOf(directive),
        checkQuorum: isOn('checkquorum'),
        preVote: isOn('prevote'),
        disableProposalForwarding: false,
        disableConfChangeValidation: isOn('disable-conf-change-validation'),
        emptyEntryForRejectedConfChange: true,
        stepDownOnRemoval: isOn('step-down-on-removal'),
      }
      this.nodes.push(new Node(config, start, isOn('async-storage-writes')))
    }
  }

  private report(result: ProposeResult): void {
    if (result !== 'ok' && result !== 'forwarded') this.print('raft proposal dropped')
  }

  private processReady(id: number): void {
    const node = this.node(id)
    const ready = node.raw.ready()
    this.print(...describeReady(ready))
    if (!node.raw.isAsync) {
      node.write(ready.hardState, ready.entries, ready.snapshot)
      node.apply(ready.committedEntries)
    }
    for (const message of ready.messages) {
      if (!isLocalTarget(message.to)) this.messages.push(message)
      else (message.kind === 'MsgStorageAppend' ? node.appendWork : node.applyWork).push(message)
    }
    if (!node.raw.isAsync) node.raw.advance()
  }

  private processAppend(id: number): void {
    const node = this.node(id)
    const message = this.takeWork(node.appendWork)
    if (message === null) return
    const { term, vote, commit } = message
    node.write(term === 0 ? null : { term, vote, commit }, message.entries, message.snapshot)
    this.respond(message)
  }

  private processApply(id: number): void {
    const node = this.node(id)
    const message = this.takeWork(node.applyWork)
    if (message === null) return
    node.apply(message.entries)
    this.respond(message)
  }

  private takeWork(work: Message[]): Message | null {
    const message = work.shift()
    if (message === undefined) {
      this.print('no work to perform')
      return null
    }
    this.print('Processing:', ...describeMessage({ ...message, responses: [] }).split('\n'))
    return message
  }

  private respond({ responses }: Message): void {
    this.print('Responses:', ...responses.flatMap(response => describeMessage(response).split('\n')))
    this.messages.push(...responses)
  }

  /** Sends the latest snapshot unsolicited, regardless of the leader's progress for the receiver. */
  private sendSnapshot(from: number, to: number): void {
    const { raw, storage } = this.node(from)
    const message: Message = {
      ...draft('MsgSnap', to, from, raw.status().term),
      snapshot: storage.snapshot(to),
    }
    this.messages.push(message)
    this.print(...describeMessage(message).split('\n'))
  }

  private deliver(ids: readonly number[], isDropped: boolean, kind: string | null = null): void {
    for (const id of ids) {
      const isDue = (message: Message) => message.to === id && (kind === null || message.kind === kind)
      const due = this.messages.filter(isDue)
      this.messages = this.messages.filter(message => !isDue(message))
      for (const message of due) {
        this.print(...`${isDropped ? 'dropped: ' : ''}${describeMessage(message)}`.split('\n'))
        if (isDropped) continue
        const result = this.node(id).raw.step(message)
        if (result === 'unknownPeer') this.print('raft: cannot step as peer not found')
        else if (result === 'dropped') this.print('raft proposal dropped')
        else if (result !== 'ok') this.print(`raft: ${result}`)
      }
    }
  }

  /** Repeats Ready, receive, write and apply until nothing happens. */
  private stabilize(directive: Directive, some: readonly number[]): void {
    const wasQuiet = this.isQuiet
    if (argOf(directive, 'log-level') === 'none') this.isQuiet = true
    const ids = some.length > 0 ? some : this.nodes.map((_, i) => i + 1)
    for (let isDone = false; !isDone; ) {
      isDone = true
      const round = (title: string, hasWork: (id: number) => boolean, act: (id: number) => void) => {
        for (const id of ids) {
          if (!hasWork(id)) continue
          isDone = false
          this.under(`${id} ${title}`, () => act(id))
        }
      }
      round(
        'handling Ready',
        id => this.node(id).raw.hasReady(),
        id => this.processReady(id),
      )
      round(
        'receiving messages',
        id => this.messages.some(message => message.to === id),
        id => this.deliver([id], false),
      )
      round(
        'processing append thread',
        id => this.node(id).appendWork.length > 0,
        id => {
          while (this.node(id).appendWork.length > 0) this.processAppend(id)
        },
      )
      round(
        'processing apply thread',
        id => this.node(id).applyWork.length > 0,
        id => {
          while (this.node(id).applyWork.length > 0) this.processApply(id)
        },
      )
    }
    this.isQuiet = wasQuiet
  }

  private printLog(storage: MemoryStorage): void {
    const [first, last] = [storage.firstIndex(), storage.lastIndex()]
    if (last < first) this.print(`log is empty: first index=${first}, last index=${last}`)
    else this.print(...storage.entries(first, last + 1, Number.POSITIVE_INFINITY)!.map(describeEntry))
  }

  private printStates(): void {
    for (const { raw } of this.nodes) {
      const { id, role, term, leader, config } = raw.status()
      const isVoter = config.voters.includes(id) || config.votersOutgoing.includes(id)
      this.print(`${id}: ${roleNames[role]} (${isVoter ? 'Voter' : 'Non-Voter'}) Term:${term} Lead:${leader}`)
    }
  }
}

function readOnlyOf(directive: Directive): 'safe' | 'leaseBased' {
  const name = argOf(directive, 'read-only') ?? 'safe'
  if (name !== 'safe' && name !== 'lease-based') throw new Error(`unknown read-only ${name}`)
  return name === 'safe' ? 'safe' : 'leaseBased'
}

function changeOf(directive: Directive): ConfChange {
  const transition = argOf(directive, 'transition') ?? 'auto'
  if (transition !== 'auto' && transition !== 'implicit' && transition !== 'explicit') {
    throw new Error(`unknown transition ${transition}`)
  }
  const context = argOf(directive, 'v1') === 'true' ? fromUtf8(firstForm) : emptyBytes
  return { transition, changes: parseChanges(directive.input.join(' ')), context }
}
