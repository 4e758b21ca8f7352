/**
 * Searches for an order of a problem's operations that respects real time and in which the model produces the results
 * that the clients saw.
 *
 * This is Wing and Gong's search (1993) with Lowe's configuration cache, in its just-in-time form (*Testing for
 * linearizability*, 2017). The search walks the events in real-time order and linearizes an operation only when it
 * reaches a return whose operation is not yet linearized. It then tries each open operation as the next one, until the
 * returning operation is linearized or, if it is optional, omitted. A configuration consists of the event, the state,
 * the open operations that are linearized and the number of optional operations used. A configuration that an earlier
 * one dominates is skipped.
 *
 * Six pruning rules preserve completeness. Each skips a configuration only if it is a dead end or another explored
 * configuration can do everything it could:
 * 1. An open read is linearized as soon as the state matches its result, because it does not affect other operations.
 * 2. Among open operations of the same shape, the one that returns first goes first. Required and optional operations are
 *    ranked separately, and operations that never return go last.
 * 3. An optional operation that leaves the state unchanged is not used.
 * 4. An optional operation is used only if it matters: the next operation must lead to a different state with it than
 *    without it.
 * 5. A configuration is dominated by an earlier one that differs only in having used no more optional operations in any
 *    class (`configurations.ts`).
 * 6. The search does not leave a state that a future required operation needs, unless some operation can restore it.
 *
 * The search is deterministic, iterative and bounded by `Budget`.
 */
import { Configurations } from './configurations.ts'
import { impossible } from './partition.ts'
import type { Problem } from './problem.ts'

export interface Budget {
  /** Limit on stored configurations. */
  readonly configurationsMax: number
  /** Limit on the estimated memory of configurations and states. */
  readonly bytesMax: number
  /** Called every few thousand steps. Returning true aborts the search. */
  isOver(configurations: number, bytes: number): boolean
}

export type SearchOutcome =
  | { readonly kind: 'ordered'; readonly configurations: number }
  /**
   * `suspects` holds the operation of the furthest return that the search reached, and the operations that blocked it
   * there under rule 6. The violation is probably near one of them.
   */
  | { readonly kind: 'impossible'; readonly configurations: number; readonly suspects: readonly number[] }
  | {
      readonly kind: 'gave-up'
      readonly configurations: number
      readonly reason: 'time' | 'memory' | 'steps'
    }

const stepsBetweenChecks = 4096
const waitingMax = 16
/** Memory per configuration on the path, in addition to its row. */
const pathBytes = 24
const none = -1
/** The first candidate if the returning operation is optional: omit that operation. */
const leaveOut = -1

/** Searches from each state in `starts`. State 0 is the initial state. */
export function search(problem: Problem, budget: Budget, starts: readonly number[] = [0]): SearchOutcome {
  const search = new Search(problem, budget)
  let outcome: SearchOutcome = { kind: 'impossible', configurations: 0, suspects: [] }
  for (const start of starts) {
    // Check here as well, because a series of short searches would never reach the periodic check.
    if (budget.isOver(0, 0)) return { kind: 'gave-up', configurations: 0, reason: 'time' }
    outcome = search.run(start)
    if (outcome.kind !== 'impossible') break
  }
  return outcome
}

class Search {
  private readonly problem: Problem
  private readonly budget: Budget
  private readonly seen: Configurations
  private readonly slotWords: number
  /** The classes in the order in which they are tried. Overwriting classes come last, starting at `overwritingFrom`. */
  private readonly order: Int32Array
  private readonly overwritingFrom: number
  /** For each class, the word, shift and mask of its counter in a row. */
  private readonly fieldWord: Int32Array
  private readonly fieldShift: Int32Array
  private readonly fieldMask: Int32Array

  /** The current configuration. row[0] is the event and row[1] is the state. */
  private readonly row: Int32Array
  /** Derived from row[0]: the open operation in each slot (or `none`), and the number of calls so far in each class. */
  private event = 0
  private readonly owner: Int32Array
  private readonly called: Int32Array

  /** The search stack: each configuration, its next candidate, and the previous state if an optional step led to it. */
  private readonly path: number[] = []
  private readonly cursors: number[] = []
  private readonly befores: number[] = []

  /** The furthest required return whose operation was not yet linearized when the search reached it. */
  private deepest = -1
  /** The calls that prevented a state change at `deepest` under rule 6. */
  private readonly waiting = new Set<number>()
  /** Number of candidates tried and events walked. */
  private steps = 0
  private nextCheck = stepsBetweenChecks

  constructor(problem: Problem, budget: Budget) {
    this.problem = problem
    this.budget = budget
    const { classes, slotCount, partition } = problem
    this.slotWords = (slotCount + 31) >>> 5
    this.fieldWord = new Int32Array(classes.length)
    this.fieldShift = new Int32Array(classes.length)
    this.fieldMask = new Int32Array(classes.length)
    const guards: number[] = []
    let shift = 32
    classes.forEach(({ total }, each) => {
      const bits = 32 - Math.clz32(total)
      if (shift + bits + 1 > 32) {
        guards.push(0)
        shift = 0
      }
      this.fieldWord[each] = 2 + this.slotWords + guards.length - 1
      this.fieldShift[each] = shift
      this.fieldMask[each] = 2 ** bits - 1
      guards[guards.length - 1]! |= 1 << (shift + bits)
      shift += bits + 1
    })
    this.seen = new Configurations(this.slotWords, Int32Array.from(guards))
    this.row = new Int32Array(this.seen.width)
    this.owner = new Int32Array(slotCount).fill(none)
    this.called = new Int32Array(classes.length)
    const overwrites = (each: number) => partition.shapes[classes[each]!.shape]!.effect === 'overwrites'
    const all = classes.map((_, each) => each)
    const changing = all.filter(each => !overwrites(each))
    this.order = Int32Array.from([...changing, ...all.filter(overwrites)])
    this.overwritingFrom = changing.length
  }

  run(start: number): SearchOutcome {
    this.rewind(0)
    this.row.fill(0)
    this.row[1] = start
    const { usages, events } = this.problem
    for (const [state, { neededAt, producers }] of usages) {
      if (state === start || producers.size > 0) continue
      // A required operation needs a state that no operation produces.
      return { kind: 'impossible', configurations: this.seen.size, suspects: [events[neededAt]! >> 1] }
    }
    if (this.walk()) return { kind: 'ordered', configurations: this.seen.size }
    this.enter(none)
    while (this.path.length > 0) {
      const kind = this.advance()
      if (kind === 'ordered') return { kind, configurations: this.seen.size }
      if (kind !== 'on') return { kind: 'gave-up', configurations: this.seen.size, reason: kind }
    }
    const positions = [this.deepest, ...this.waiting]
    const suspects = positions.map(each => this.problem.events[each]! >> 1)
    return { kind: 'impossible', configurations: this.seen.size, suspects }
  }

  /** Tries the next candidate of the configuration on top of the stack, or backtracks. */
  private advance(): 'ordered' | 'on' | 'time' | 'memory' | 'steps' {
    const top = this.path.length - 1
    this.seen.load(this.path[top]!, this.row)
    this.rewind(this.row[0]!)
    const before = this.befores[top]!
    const state = this.row[1]!
    const { slotCount } = this.problem
    // Rule 4 would reject every overwriting class after an optional step.
    const end = slotCount + 1 + (before === none ? this.order.length : this.overwritingFrom)
    let cursor = this.cursors[top]!
    if (cursor === leaveOut) {
      this.cursors[top] = 0
      return this.leave() ? 'ordered' : 'on'
    }
    for (; cursor < end; cursor++) {
      if (++this.steps >= this.nextCheck) {
        this.nextCheck = this.steps + stepsBetweenChecks
        const bytes = this.seen.bytes + this.problem.partition.bytes + pathBytes * this.path.length
        if (bytes > this.budget.bytesMax) return 'memory'
        if (this.seen.size > this.budget.configurationsMax) return 'steps'
        if (this.budget.isOver(this.seen.size, bytes)) return 'time'
      }
      const isUnending = cursor > slotCount
      const candidate = isUnending
        ? this.unendingCandidate(this.order[cursor - slotCount - 1]!)
        : this.openCandidate(cursor)
      if (candidate === none) continue
      const isOptional = isUnending || this.problem.isOptional[this.owner[this.slotAt(cursor)]!] === 1
      const next = this.problem.partition.step(state, candidate)
      if (next === impossible) continue
      if (isOptional && next === state) continue
      if (next !== state && this.isNeeded(state, cursor)) continue
      if (before !== none && this.problem.partition.step(before, candidate) === next) continue
      this.cursors[top] = cursor + 1
      return this.take(cursor, next, isOptional) ? 'ordered' : 'on'
    }
    this.path.pop()
    this.cursors.pop()
    this.befores.pop()
    return 'on'
  }

  /** Linearizes a candidate and continues. Returns true at the end of the events. */
  private take(cursor: number, next: number, isOptional: boolean): boolean {
    const { slotCount } = this.problem
    const state = this.row[1]!
    this.row[1] = next
    if (cursor > slotCount) {
      const index = this.order[cursor - slotCount - 1]!
      this.row[this.fieldWord[index]!]! += 1 << this.fieldShift[index]!
    } else {
      this.setBit(this.slotAt(cursor))
    }
    const isAnySatisfied = this.satisfyReads()
    if (isOptional && !isAnySatisfied && cursor !== 0) {
      // The returning operation is still not linearized, so stay at this event.
      if (this.leadsSomewhere(state, next)) this.enter(state)
      return false
    }
    if (this.walk()) return true
    this.enter(none)
    return false
  }

  /** Omits the returning optional operation and continues. Returns true at the end of the events. */
  private leave(): boolean {
    this.owner[this.slotAt(0)] = none
    this.event++
    if (this.walk()) return true
    this.enter(none)
    return false
  }

  /** Records the current configuration and pushes it on the stack, unless it is dominated. */
  private enter(before: number): void {
    this.row[0] = this.event
    const number = this.seen.add(this.row)
    if (number === -1) return
    this.path.push(number)
    const isReturnOptional = this.problem.isOptional[this.problem.events[this.event]! >> 1] === 1
    // After an optional step, omitting is redundant: omitting first and taking that step later is equivalent.
    this.cursors.push(isReturnOptional && before === none ? leaveOut : 0)
    this.befores.push(before)
  }

  // --- Candidates -----------------------------------------------------------------------------------------------------

  /** Candidate 0 is the returning operation, followed by the slots in order. */
  private slotAt(cursor: number): number {
    return cursor === 0 ? this.problem.slotOf[this.problem.events[this.event]! >> 1]! : cursor - 1
  }

  /** Returns the shape to try, or `none`. */
  private openCandidate(cursor: number): number {
    const { partition, slotCount, isOptional } = this.problem
    const slot = this.slotAt(cursor)
    if (cursor > 0 && slot === this.slotAt(0)) return none
    const operation = this.owner[slot]!
    if (operation === none || this.hasBit(slot)) return none
    const shape = this.problem.shapeOf[operation]!
    // Reads that match the state are already linearized (rule 1).
    if (partition.shapes[shape]!.effect === 'reads') return none
    const { returnedAt } = partition.operations[operation]!
    for (let other = 0; other < slotCount; other++) {
      const rival = this.owner[other]!
      if (rival === none || other === slot || this.problem.shapeOf[rival] !== shape || this.hasBit(other))
        continue
      if (isOptional[rival] !== isOptional[operation]) continue
      const rivalAt = partition.operations[rival]!.returnedAt
      if (rivalAt < returnedAt || (rivalAt === returnedAt && rival < operation)) return none
    }
    return shape
  }

  private unendingCandidate(index: number): number {
    const { slotCount, classes } = this.problem
    if (this.used(index) >= this.called[index]!) return none
    const { shape } = classes[index]!
    for (let slot = 0; slot < slotCount; slot++) {
      const operation = this.owner[slot]!
      if (operation !== none && this.problem.shapeOf[operation] === shape && !this.hasBit(slot)) return none
    }
    return shape
  }

  /**
   * Rule 6: returns true if `state` is still needed and no remaining operation could restore it after candidate
   * `cursor`.
   */
  private isNeeded(state: number, cursor: number): boolean {
    const { usages, slotCount, shapeOf, classes } = this.problem
    const usage = usages.get(state)
    if (usage === undefined || usage.neededAt < this.event || usage.producedAt > this.event) return false
    const taken = cursor > slotCount ? none : this.slotAt(cursor)
    for (let slot = 0; slot < slotCount; slot++) {
      const operation = this.owner[slot]!
      if (operation === none || slot === taken || this.hasBit(slot)) continue
      if (usage.producers.has(shapeOf[operation]!)) return false
    }
    for (let index = 0; index < classes.length; index++) {
      if (usage.producers.has(classes[index]!.shape) && this.used(index) < this.called[index]!) return false
    }
    if (this.event === this.deepest && this.waiting.size < waitingMax) this.waiting.add(usage.neededAt)
    return true
  }

  private used(index: number): number {
    return (this.row[this.fieldWord[index]!]! >>> this.fieldShift[index]!) & this.fieldMask[index]!
  }

  /**
   * Applies rule 4 before a configuration is stored: does the step enable an operation or change the state it leads to?
   */
  private leadsSomewhere(before: number, state: number): boolean {
    const { partition, slotCount, classes } = this.problem
    const isChanged = (shape: number) => {
      const next = partition.step(state, shape)
      return next !== impossible && next !== partition.step(before, shape)
    }
    for (let slot = 0; slot < slotCount; slot++) {
      const operation = this.owner[slot]!
      if (operation === none || this.hasBit(slot)) continue
      const shape = this.problem.shapeOf[operation]!
      if (partition.shapes[shape]!.effect === 'changes' && isChanged(shape)) return true
    }
    for (let i = 0; i < this.overwritingFrom; i++) {
      const index = this.order[i]!
      if (this.used(index) < this.called[index]! && isChanged(classes[index]!.shape)) return true
    }
    return false
  }

  // --- Events ---------------------------------------------------------------------------------------------------------

  /** Advances to the next return whose operation is not yet linearized. Returns true if there is none. */
  private walk(): boolean {
    const { events, slotOf, classOf, isOptional, shapeOf, partition } = this.problem
    const { shapes } = partition
    for (; this.event < events.length; this.event++, this.steps++) {
      const event = events[this.event]!
      const operation = event >> 1
      const slot = slotOf[operation]!
      if (event & 1) {
        if (!this.hasBit(slot)) {
          if (isOptional[operation] === 0 && this.event > this.deepest) {
            this.deepest = this.event
            this.waiting.clear()
          }
          return false
        }
        this.clearBit(slot)
        this.owner[slot] = none
      } else if (slot === none) {
        this.called[classOf[operation]!]!++
      } else {
        this.owner[slot] = operation
        const shape = shapeOf[operation]!
        if (shapes[shape]!.effect === 'reads' && partition.step(this.row[1]!, shape) !== impossible)
          this.setBit(slot)
      }
    }
    return true
  }

  /** Undoes the changes that `walk` made to `owner` and `called`, back to `event`. */
  private rewind(event: number): void {
    const { events, slotOf, classOf } = this.problem
    while (this.event > event) {
      const undone = events[--this.event]!
      const operation = undone >> 1
      const slot = slotOf[operation]!
      if (undone & 1) this.owner[slot] = operation
      else if (slot === none) this.called[classOf[operation]!]!--
      else this.owner[slot] = none
    }
  }

  /** Applies rule 1 after a state change. Returns true if a read was linearized. */
  private satisfyReads(): boolean {
    const { partition, slotCount } = this.problem
    let isAny = false
    for (let slot = 0; slot < slotCount; slot++) {
      const operation = this.owner[slot]!
      if (operation === none || this.hasBit(slot)) continue
      const shape = this.problem.shapeOf[operation]!
      if (partition.shapes[shape]!.effect !== 'reads' || partition.step(this.row[1]!, shape) === impossible)
        continue
      this.setBit(slot)
      isAny = true
    }
    return isAny
  }

  private hasBit(slot: number): boolean {
    return (this.row[2 + (slot >>> 5)]! & (1 << (slot & 31))) !== 0
  }

  private setBit(slot: number): void {
    this.row[2 + (slot >>> 5)]! |= 1 << (slot & 31)
  }

  private clearBit(slot: number): void {
    this.row[2 + (slot >>> 5)]! &= ~(1 << (slot & 31))
  }
}
