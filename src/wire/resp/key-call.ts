import type { SequenceNumber } from '../../base/api/sessions.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import type { Call, CallReceiver, CallResult } from '../../cluster/node/ports.ts'
import type { Service } from '../../cluster/node/service.ts'
import type { Command } from '../../core/commands/command.ts'
import { redisValue } from '../../core/commands/redis/reply.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'
import { rejectLostReply } from './lost-replies.ts'

/**
 * A Redis command in flight at the node. It takes the place of a chain of promises: a pipeline keeps hundreds of commands
 * in flight, and every object that one of them holds has left the CPU cache by the time it finishes.
 */
export class KeyCall implements CallReceiver {
  /** Set by the connection right after the call has started. */
  onReply: ((reply: RedisValue | Error) => void) | null = null
  private readonly command: Command
  private readonly args: readonly Bytes[]
  private readonly sequence: SequenceNumber | null
  private readonly noteRevision: ((revision: number) => void) | null | undefined

  constructor(
    command: Command,
    args: readonly Bytes[],
    sequence: SequenceNumber | null,
    noteRevision: KeyCall['noteRevision'],
  ) {
    this.command = command
    this.args = args
    this.sequence = sequence
    this.noteRevision = noteRevision
  }

  /** If this throws, `onReply` is never called. */
  start(service: Service, call: Call): this {
    try {
      service.submit(call, this)
      return this
    } catch (error) {
      this.sequence?.settle()
      throw error
    }
  }

  receive(outcome: CallResult | Error): void {
    this.sequence?.settle()
    this.onReply!(outcome instanceof Error ? outcome : this.replyOf(outcome))
  }

  private replyOf({ reply, revision }: CallResult): RedisValue | Error {
    try {
      this.noteRevision?.(revision)
      rejectLostReply(this.command, this.args, reply)
      return redisValue(this.command, this.args, reply)
    } catch (error) {
      return error as Error
    }
  }
}
