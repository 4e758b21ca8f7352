/** Builds and extends WebAssembly modules. */
import { type WasmFunction, wasm } from '../../base/lib/webassembly.ts'

export const pageBytes = 65_536

/** Encodes a nonnegative integer as signed LEB128, which is also a valid unsigned encoding. */
export function leb128(value: number): number[] {
  return value < 0x40 ? [value] : [(value & 0x7f) | 0x80, ...leb128(value >>> 7)]
}

export function nameBytes(name: string): number[] {
  return [...leb128(name.length), ...Buffer.from(name, 'latin1')]
}

/** Wraps JavaScript functions of type `(i32) → i32`, because a table accepts only WebAssembly functions. */
export function tableFunctions(functions: readonly WasmFunction[]): WasmFunction[] {
  const section = (id: number, items: readonly number[][]) => {
    const body = [...leb128(items.length), ...items.flat()]
    return [id, ...leb128(body.length), ...body]
  }
  const imported = functions.map((_, i) => [...nameBytes('host'), ...nameBytes(String(i)), 0, 0])
  const exported = functions.map((_, i) => [...nameBytes(String(i)), 0, ...leb128(i)])
  const bytes = Uint8Array.from([
    ...[0, 0x61, 0x73, 0x6d, 1, 0, 0, 0],
    ...section(1, [[0x60, 1, 0x7f, 1, 0x7f]]),
    ...section(2, imported),
    ...section(7, exported),
  ])
  return Object.values(new wasm.Instance(new wasm.Module(bytes), { host: functions }).exports)
}
