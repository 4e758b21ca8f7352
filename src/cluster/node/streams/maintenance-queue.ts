/**
 * Runs a node's maintenance tasks one step at a time. Shards take turns, and so do the tasks of a shard, so neither a large
 * backlog nor a failing task holds up the others. A shard has at most one step in flight, so one that does not respond occupies
 * a single worker.
 */
export interface Task {
  /** A task replaces a waiting one with the same ID, so the queue has at most one per partition and kind of work. */
  readonly id: string
  readonly shard: number
  /** Returns true if there may be more to do. */
  readonly step: () => Promise<boolean>
  readonly onFailing: (error: Error) => void
}

export const queueLimits = {
  /** A step of compaction holds up to 1 MiB. */
  workersMax: 4,
  /** Consecutive failures after which a task is reported. An election causes fewer. */
  failuresMax: 3,
} as const

export class MaintenanceQueue {
  /** The waiting tasks by shard. Both maps are in the order of their turns. */
  private readonly waiting = new Map<number, Map<string, Task>>()
  private readonly busyShards = new Set<number>()
  private readonly failures = new Map<string, number>()

  /** The number of tasks that keep failing. */
  get failing(): number {
    return [...this.failures.values()].filter(count => count >= queueLimits.failuresMax).length
  }

  /** A task that fails is dropped. Its owner adds it again in a later round. */
  add(task: Task): void {
    this.tasksOf(task.shard).set(task.id, task)
    this.startSteps()
  }

  /** Forgets the failures of tasks that will not be added again. */
  forgetFailures(isObsolete: (id: string) => boolean): void {
    for (const id of this.failures.keys()) if (isObsolete(id)) this.failures.delete(id)
  }

  private tasksOf(shard: number): Map<string, Task> {
    const tasks = this.waiting.get(shard) ?? new Map<string, Task>()
    this.waiting.set(shard, tasks)
    return tasks
  }

  private startSteps(): void {
    for (const [shard, tasks] of this.waiting) {
      if (this.busyShards.size >= queueLimits.workersMax) return
      if (this.busyShards.has(shard)) continue
      const task = tasks.values().next().value!
      tasks.delete(task.id)
      if (tasks.size === 0) this.waiting.delete(shard)
      this.busyShards.add(shard)
      void this.runStep(task)
    }
  }

  private async runStep(task: Task): Promise<void> {
    const { id, shard } = task
    try {
      const hasMore = await task.step()
      this.failures.delete(id)
      if (hasMore && !this.tasksOf(shard).has(id)) this.tasksOf(shard).set(id, task)
    } catch (error) {
      const count = (this.failures.get(id) ?? 0) + 1
      this.failures.set(id, count)
      if (count === queueLimits.failuresMax) task.onFailing(error as Error)
    }
    const tasks = this.waiting.get(shard)
    this.waiting.delete(shard)
    if (tasks !== undefined) this.waiting.set(shard, tasks)
    this.busyShards.delete(shard)
    this.startSteps()
  }
}
