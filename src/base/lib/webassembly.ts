/** The part of the WebAssembly API that we use. Node.js has it, but its types come only with the DOM's. */

export type WasmFunction = (...args: number[]) => number

export interface WasmModule {
  readonly [Symbol.toStringTag]: 'WebAssembly.Module'
}

export interface WasmMemory {
  readonly buffer: ArrayBuffer
  grow(pages: number): number
}

export interface WasmTable {
  readonly length: number
  get(index: number): WasmFunction
  set(index: number, value: WasmFunction): void
  grow(count: number): number
}

export interface WasmGlobal {
  value: number
}

interface Api {
  readonly Module: {
    new (bytes: Uint8Array): WasmModule
    imports(module: WasmModule): readonly { readonly module: string; readonly name: string }[]
  }
  readonly Instance: new (module: WasmModule, imports: object) => { readonly exports: object }
  readonly RuntimeError: new () => Error
}

export const wasm = (globalThis as unknown as { readonly WebAssembly: Api }).WebAssembly
