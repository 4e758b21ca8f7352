/** Faults that strike a coordinator between two steps of a transaction, where a random crash would rarely fall. */
import { RoundhouseError } from '../../../src/base/errors.ts'
import type { Prng } from '../../../src/base/lib/prng.ts'
import { afterUnknown, failureOf } from '../../../src/cluster/node/routing/call-outcome.ts'
import { transactionLimits } from '../../../src/core/keyspace/transactions/limits.ts'
import type { FaultInjector } from '../fault-injector.ts'
import type { SimCluster, SimMachine } from '../sim-cluster.ts'
import type { Sometimes } from '../sometimes.ts'
import { repeatEarlierSteps } from './late-steps.ts'

const statesByStep = {
  locked: 'coordinatorLostAfterLock',
  prepared: 'coordinatorLostAfterPrepare',
  committed: 'coordinatorLostAfterCommit',
  finished: 'coordinatorLostAfterFinish',
} as const satisfies Record<string, Sometimes>

const downMsMax = 2_000
const duplicateMsMax = 1_000
const repeatRate = 0.7
/** Keeps the crashes at steps about as frequent as those at stages. */
const stepsPerStage = 16
const copyInFlight = failureOf(new RoundhouseError('OUTCOME_UNKNOWN', { why: 'a copy is in flight' }))

export class CoordinatorFaults {
  /** When the last slow coordinator continues, which can be long after `end`. */
  slowUntilMs = 0
  private readonly cluster: SimCluster
  private readonly injector: FaultInjector
  private readonly random: Prng
  /** The probability of a fault at each step. Some runs have none, and so complete many transactions. */
  private rate: number
  /** Few transactions lock their keys in advance, so every run strikes many of those. */
  private lockedRate = 0.6
  private duplicationRate: number
  private stallMs = 0

  constructor(cluster: SimCluster, injector: FaultInjector, random: Prng) {
    this.cluster = cluster
    this.injector = injector
    this.random = random
    this.rate = [0, 0.01, 0.02, 0.04][random.below(4)]!
    this.duplicationRate = [0.01, 0.03, 0.06][random.below(3)]!
    for (const machine of cluster.machines) this.attach(machine)
  }

  /** Call it for each new process. */
  attach(machine: SimMachine): void {
    const { node, clock } = machine
    if (node === null) return
    const { coordinator, steps } = node.router.transactions
    coordinator.onStage = step => this.strike(machine, step)
    repeatEarlierSteps(steps, () => this.duplicationRate > 0 && this.random.next() < repeatRate)
    // A step that is sent again leaves a copy in the network, which may arrive after its transaction has ended.
    const call = steps.call.bind(steps)
    steps.call = async (shard, command, args, deadline, session = null) => {
      if (command.access !== 'write') return call(shard, command, args, deadline, session)
      // The sender is a coordinator, or a leader that finishes or resolves a transaction.
      this.crashSometimes(machine, 'senderLostAtStep')
      if (this.random.next() >= this.duplicationRate) {
        const outcome = await call(shard, command, args, deadline, session)
        const leader = this.cluster.machines.find(each => each.node?.host.group(shard)?.isLeader)
        if (leader !== undefined) this.crashSometimes(leader, 'leaderLostAfterStep')
        return outcome
      }
      const delayMs = this.random.next() ** 4 * duplicateMsMax
      clock.soon(delayMs, () => void call(shard, command, args, undefined, session))
      const outcome = await call(shard, command, args, deadline, session)
      return outcome.status === 'applied' ? outcome : afterUnknown(copyInFlight, outcome, session !== null)
    }
  }

  /** Delays the FINISH of the next transaction that commits. */
  stallNextFinish(ms: number): void {
    this.stallMs = ms
  }

  end(): void {
    this.rate = 0
    this.lockedRate = 0
    this.duplicationRate = 0
  }

  private crashSometimes(machine: SimMachine, state: Sometimes): void {
    if (this.random.next() >= this.rate / stepsPerStage) return
    const downMs = this.random.next() * downMsMax
    this.cluster.world.at(0, () => {
      if (this.rate > 0 && this.injector.crash(machine, downMs)) this.cluster.coverage.see(state)
    })
  }

  /** The coordinator continues when the result resolves. */
  private strike(machine: SimMachine, step: keyof typeof statesByStep): Promise<void> | undefined {
    const { random } = this
    const { clock } = machine
    if (step === 'committed' && this.stallMs > 0) {
      const { stallMs } = this
      this.stallMs = 0
      return new Promise(resolve => clock.soon(stallMs, resolve))
    }
    if (random.next() >= (step === 'locked' ? this.lockedRate : this.rate)) return undefined
    const draw = random.next()
    if (draw < 0.3) {
      const downMs = random.next() * downMsMax
      // The process cannot be crashed from within its own event.
      return new Promise(resolve =>
        this.cluster.world.at(0, () => {
          if (!clock.isAlive) return
          if (this.lockedRate > 0 && this.injector.crash(machine, downMs))
            this.cluster.coverage.see(statesByStep[step])
          else clock.soon(0, resolve)
        }),
      )
    }
    // A slow coordinator continues while others act: briefly, after its pieces were resolved, or after its deadline.
    const { abandonedMs, attemptMs, forgetMs } = transactionLimits
    const delayMsMax =
      draw < 0.65 ? 300 : draw < 0.85 ? 3 * abandonedMs : 2 * (attemptMs + forgetMs) + abandonedMs
    const delayMs = random.next() * delayMsMax
    this.slowUntilMs = Math.max(this.slowUntilMs, this.cluster.world.nowMs + delayMs)
    return new Promise(resolve => clock.soon(delayMs, resolve))
  }
}
