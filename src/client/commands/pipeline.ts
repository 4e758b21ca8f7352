/**
 * A pipeline collects calls and sends them together. They take effect in the order in which they were added
 * (pipeline-order.ts). It is not a transaction: each call succeeds or fails independently.
 */
import type { ResultKind } from '../../base/api/command-facts.ts'
import type { AnyMethodSpec, MethodSpec } from './method.ts'
import type { ReplyTypes } from './reply.ts'
import { type commands, defineMethods } from './table.ts'

type Table = typeof commands
type Method<Spec, Data, Results extends readonly unknown[]> =
  Spec extends MethodSpec<infer Args, infer Kind extends ResultKind>
    ? (...args: Args) => Pipeline<Data, [...Results, ReplyTypes<Data>[Kind]]>
    : never

/** The client's command methods. Each adds a call to the pipeline, and the type of its result to `Results`. */
export type PipelineMethods<Data, Results extends readonly unknown[]> = {
  [Name in keyof Table]: Table[Name] extends { counted: infer Counted }
    ? Method<Counted, Data, Results> & Method<Table[Name], Data, Results>
    : Method<Table[Name], Data, Results>
}

interface AddedCall {
  readonly spec: AnyMethodSpec
  readonly args: readonly unknown[]
}

type Send = (calls: readonly AddedCall[]) => Promise<PromiseSettledResult<unknown>[]>

class Base<Results extends readonly unknown[]> {
  private readonly send: Send
  private readonly calls: AddedCall[] = []

  constructor(send: Send) {
    this.send = send
  }

  get length(): number {
    return this.calls.length
  }

  /** Sends all calls and returns their results in order. Rejects with the first error after all calls have settled. */
  async run(): Promise<Results> {
    const results = await this.settle()
    for (const result of results) if (result.status === 'rejected') throw result.reason
    return results.map(result => (result as PromiseFulfilledResult<unknown>).value) as unknown as Results
  }

  /** Like `run`, but returns the outcome of each call. Never rejects. */
  async settle(): Promise<{ -readonly [Index in keyof Results]: PromiseSettledResult<Results[Index]> }> {
    const results = await this.send(this.calls.splice(0))
    return results as { -readonly [Index in keyof Results]: PromiseSettledResult<Results[Index]> }
  }

  protected add(spec: AnyMethodSpec, args: readonly unknown[]): void {
    this.calls.push({ spec, args })
  }
}

export interface Pipeline<Data, Results extends readonly unknown[]> extends PipelineMethods<Data, Results> {}
// biome-ignore lint/suspicious/noUnsafeDeclarationMerging: the loop below defines what the interface declares
// biome-ignore lint/correctness/noUnusedVariables: Data is the interface's
export class Pipeline<Data, Results extends readonly unknown[]> extends Base<Results> {}

defineMethods(Pipeline.prototype, function (spec, args) {
  this.add(spec, args)
  return this
})
