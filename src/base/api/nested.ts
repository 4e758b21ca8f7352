/** Converts a nested reply, as it arrives over gRPC, to arrays and scalars. */
import { type Nested, Nested_Kind } from '../gen/clusterpb/cluster.ts'

/** How each part of a nested reply is represented. */
export interface NestedForm<Result> {
  readonly nil: Result
  readonly bytes: (bytes: Buffer) => Result
  readonly status: (text: Buffer) => Result
  readonly error: (text: Buffer) => Result
  readonly integer: (value: bigint) => Result
  readonly array: (items: Result[]) => Result
  readonly pairs: (pairs: [name: Result, value: Result][]) => Result
}

export function convertNested<Result>(
  { kind, text, integer, items }: Nested,
  form: NestedForm<Result>,
): Result {
  const converted = items.map(item => convertNested(item, form))
  switch (kind) {
    case Nested_Kind.NIL:
    case Nested_Kind.NIL_ARRAY:
      return form.nil
    case Nested_Kind.STATUS:
      return form.status(text)
    case Nested_Kind.ERROR:
      return form.error(text)
    case Nested_Kind.INTEGER:
      return form.integer(integer)
    case Nested_Kind.TRUE:
    case Nested_Kind.FALSE:
      return form.integer(kind === Nested_Kind.TRUE ? 1n : 0n)
    case Nested_Kind.VERBATIM:
      return form.bytes(text.subarray('txt:'.length))
    case Nested_Kind.ARRAY:
    case Nested_Kind.SET:
      return form.array(converted)
    case Nested_Kind.MAP:
    case Nested_Kind.PAIRS:
    case Nested_Kind.PAIR_MAP:
      return form.pairs(
        Array.from({ length: items.length >> 1 }, (_, i) => [converted[2 * i]!, converted[2 * i + 1]!]),
      )
    default:
      return form.bytes(text)
  }
}
