/**
 * Rewrites the interpreter's WebAssembly module so that a run is bounded and has the same result on every machine. The
 * checks are below Lua, so they also cover C functions such as pattern matching, and `pcall` cannot catch them.
 *
 * - Each function call and each loop iteration subtracts one from the exported global `steps`, and traps below zero.
 *   Code without calls or loops is finite, so this bounds the running time.
 * - Each call adds one to the exported global `depth`, and traps above `depthMax`. The host's stack, whose size and
 *   frames vary, therefore never overflows first. The C stack in linear memory traps below `stackEnd`.
 * - Arithmetic always yields the same NaN. WebAssembly leaves its sign to the processor, and `tostring` would show it.
 *
 * The supervised variant calls the host instead of trapping when `steps` runs out, and hashes every byte of a string.
 *
 * The input is one known file (vm.ts checks its hash), so this is not a general or validating parser.
 * See https://webassembly.github.io/spec/core/binary/ for the format.
 */
import { assert } from '../../base/lib/assert.ts'
import { ByteWriter } from '../../base/lib/byte-writer.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { leb128, nameBytes } from './webassembly.ts'

export interface Bounds {
  readonly initialPages: number
  readonly depthMax: number
  /** The lowest address of the C stack, which grows downward. */
  readonly stackEnd: number
  /** In the supervised variant, the index of the host function that refills `steps`. */
  readonly refillPosition: number | null
}

const sections = { type: 1, function: 3, table: 4, memory: 5, global: 6, export: 7, code: 10 } as const
const op = {
  unreachable: 0x00,
  block: 0x02,
  loop: 0x03,
  if: 0x04,
  end: 0x0b,
  br: 0x0c,
  brTable: 0x0e,
  return: 0x0f,
  callIndirect: 0x11,
  drop: 0x1a,
  select: 0x1b,
  globalGet: 0x23,
  globalSet: 0x24,
  i32Const: 0x41,
  f64Const: 0x44,
  i32LtS: 0x48,
  i32GtS: 0x4a,
  f64Eq: 0x61,
  i32Add: 0x6a,
  i32Sub: 0x6b,
  i32ShrU: 0x76,
} as const
const types = { none: 0x40, f64: 0x7c, i32: 0x7f } as const

/** The module has four globals, of which the first is the C stack pointer. The others here are appended. */
const globals = { stackPointer: 0, steps: 4, depth: 5, float: 6 } as const
/** The NaN of x86 processors, which prints as `-nan`. */
const nanBytes = [0, 0, 0, 0, 0, 0, 0xf8, 0xff]

const get = (global: number) => [op.globalGet, global]
const set = (global: number) => [op.globalSet, global]
const change = (global: number, operation: number) => [
  ...get(global),
  op.i32Const,
  1,
  operation,
  ...set(global),
]
const when = (global: number, comparison: number, bound: number, code: readonly number[]) => [
  ...[...get(global), op.i32Const, ...leb128(bound), comparison],
  ...[op.if, types.none, ...code, op.end],
]
const trapIf = (global: number, comparison: number, bound: number) =>
  when(global, comparison, bound, [op.unreachable])
/** The module's first type is that of host functions. */
const callHost = (index: number) => [
  op.i32Const,
  0,
  op.i32Const,
  ...leb128(index),
  op.callIndirect,
  0,
  0,
  op.drop,
]

function patchesFor({ depthMax, stackEnd, refillPosition }: Bounds, tableSize: number) {
  const exhausted = refillPosition === null ? [op.unreachable] : callHost(tableSize + refillPosition)
  const step = [...change(globals.steps, op.i32Sub), ...when(globals.steps, op.i32LtS, 0, exhausted)]
  const { depth, float, stackPointer } = globals
  return {
    step: Uint8Array.from(step),
    enter: Uint8Array.from([...step, ...change(depth, op.i32Add), ...trapIf(depth, op.i32GtS, depthMax)]),
    leave: Uint8Array.from([...change(depth, op.i32Sub), op.end]),
    checkStack: Uint8Array.from(trapIf(stackPointer, op.i32LtS, stackEnd)),
    fixNan: Uint8Array.from([
      ...[...set(float), ...get(float), op.f64Const, ...nanBytes],
      ...[...get(float), ...get(float), op.f64Eq, op.select],
    ]),
  }
}

class Cursor {
  readonly bytes: Bytes
  at = 0

  constructor(bytes: Bytes) {
    this.bytes = bytes
  }

  byte(): number {
    return this.bytes[this.at++]!
  }

  number(): number {
    const byte = this.byte()
    return byte < 0x80 ? byte : (byte & 0x7f) + 0x80 * this.number()
  }

  sized(): Bytes {
    const length = this.number()
    this.at += length
    return this.bytes.subarray(this.at - length, this.at)
  }

  vector<Item>(read: () => Item): Item[] {
    return Array.from({ length: this.number() }, read)
  }
}

export function instrument(module: Bytes, bounds: Bounds): Bytes {
  const output = new ByteWriter(2 * module.length)
  output.raw(module.subarray(0, 8))
  const input = new Cursor((bounds.refillPosition === null ? module : withFullHash(module)).subarray(8))
  let tableSize = 0
  let resultOfType: number[] = []
  let resultOfFunction: number[] = []
  while (input.at < input.bytes.length) {
    const id = input.byte()
    const section = new Cursor(input.sized())
    let bytes = section.bytes
    if (id === sections.type) resultOfType = section.vector(() => resultOf(section))
    else if (id === sections.function)
      resultOfFunction = section.vector(() => resultOfType[section.number()]!)
    // The number of tables, their type and the kind of their limits come first.
    else if (id === sections.table) tableSize = new Cursor(bytes.subarray(3)).number()
    else if (id === sections.memory) bytes = Uint8Array.from([1, 0, ...leb128(bounds.initialPages)])
    else if (id === sections.global) {
      assert(bytes[0] === globals.steps, 'the Lua module has four globals')
      const counter = [types.i32, 1, op.i32Const, 0, op.end]
      bytes = extended(section, [counter, counter, [types.f64, 1, op.f64Const, ...nanBytes, op.end]])
    } else if (id === sections.export) {
      const exported = (['steps', 'depth'] as const).map(name => [...nameBytes(name), 3, globals[name]])
      bytes = extended(section, exported)
    } else if (id === sections.code)
      bytes = instrumentCode(section, resultOfFunction, patchesFor(bounds, tableSize))
    output.byte(id)
    output.sized(bytes)
  }
  return output.finish()
}

/** Where `luaS_newlstr` computes `length >> 5`, the number of bytes that its hash skips after each one that it reads. */
const hashShiftAt = 108_404

/** Long strings that differ only in skipped bytes share a bucket, so creating many takes quadratic time. Redis skips none. */
function withFullHash(module: Bytes): Bytes {
  const [constant, shift, operation] = module.subarray(hashShiftAt)
  assert(constant === op.i32Const && shift === 5 && operation === op.i32ShrU, 'the Lua module hashes strings')
  const patched = new Uint8Array(module)
  patched[hashShiftAt + 1] = 31
  return patched
}

/** Reads a function type and returns its result as a block type. */
function resultOf(section: Cursor): number {
  section.byte()
  section.sized()
  return section.sized()[0] ?? types.none
}

function extended(section: Cursor, items: readonly number[][]): Bytes {
  const count = section.number() + items.length
  return Uint8Array.from([...leb128(count), ...section.bytes.subarray(section.at), ...items.flat()])
}

function instrumentCode(
  section: Cursor,
  results: readonly number[],
  patches: ReturnType<typeof patchesFor>,
): Bytes {
  const output = new ByteWriter(2 * section.bytes.length)
  output.varint(section.number())
  for (const result of results) output.sized(instrumentFunction(new Cursor(section.sized()), result, patches))
  return output.finish()
}

/** The body becomes a block, and `return` becomes a branch out of it, so that every exit passes through `leave`. */
function instrumentFunction(body: Cursor, result: number, patches: ReturnType<typeof patchesFor>): Bytes {
  const output = new ByteWriter(2 * body.bytes.length)
  let copied = 0
  const insert = (patch: Bytes, until = body.at) => {
    output.raw(body.bytes.subarray(copied, until))
    output.raw(patch)
    copied = body.at
  }
  body.vector(() => [body.number(), body.byte()])
  insert(patches.enter)
  insert(Uint8Array.of(op.block, result))
  for (let nesting = 0; nesting >= 0; ) {
    const code = body.byte()
    const operand = body.bytes[body.at]
    skipOperands(body, code)
    if (code === op.block || code === op.loop || code === op.if) nesting++
    else if (code === op.end) nesting--
    if (code === op.loop) insert(patches.step)
    else if (code === op.return) insert(Uint8Array.of(op.br, ...leb128(nesting)), body.at - 1)
    else if (code === op.globalSet && operand === globals.stackPointer) insert(patches.checkStack)
    else if (mayYieldNan(code)) insert(patches.fixNan)
  }
  insert(patches.leave)
  return output.finish()
}

/** f64.ceil to f64.max, and f64.promote_f32. The other instructions keep a NaN's bits or change them predictably. */
function mayYieldNan(code: number): boolean {
  return (code >= 0x9b && code <= 0xa5) || code === 0xbb
}

function skipOperands(body: Cursor, code: number): void {
  const isIn = (first: number, last: number) => code >= first && code <= last
  if (isIn(0x45, 0xc4) || [0x00, 0x01, 0x05, op.end, op.return, op.drop, op.select].includes(code)) return
  if (code === op.brTable) for (let labels = body.number(); labels >= 0; labels--) body.number()
  else if (code === 0x43 || code === op.f64Const) body.at += code === op.f64Const ? 8 : 4
  else {
    // Indirect calls, loads and stores have two operands. Bulk memory instructions would escape the count of steps.
    const hasTwo = code === op.callIndirect || isIn(0x28, 0x3e)
    const hasOne = isIn(0x02, 0x04) || isIn(0x0c, 0x10) || isIn(0x20, 0x24) || isIn(0x3f, 0x42)
    assert(hasOne || hasTwo, () => `unexpected instruction ${code} in the Lua module`)
    body.number()
    if (hasTwo) body.number()
  }
}
