/** Attributes instructions and allocated bytes to the functions that cause them. */
import type { HeapProfiler } from 'node:inspector'
import { firstWhere } from '../../src/base/lib/bisect.ts'

/** The cost of each function without the functions that it calls. V8 counts an inlined function as part of its caller. */
export type Profile = Readonly<Record<string, number>>

const shortPath = (text: string) => text.replace(/(file:\/\/)?\/\S*\/(dist|node_modules)\//, '')

/** Built-in functions, such as `map`, count as part of their caller. */
export function allocationsByFunction(root: HeapProfiler.SamplingHeapProfileNode): Profile {
  const profile: Record<string, number> = {}
  const visit = ({ callFrame, selfSize, children }: typeof root, caller: string) => {
    const { functionName, url, lineNumber } = callFrame
    const name = url === '' ? caller : `${functionName} ${shortPath(url)}:${lineNumber + 1}`
    profile[name] = (profile[name] ?? 0) + selfSize
    for (const child of children) visit(child, name)
  }
  visit(root, '(root)')
  return profile
}

/** Returns the total of a Callgrind dump. */
export function instructionsIn(dump: string): number {
  return Number(/^(?:summary|totals): (\d+)/m.exec(dump)![1])
}

/**
 * `dump` has uncompressed costs by address. `perfMap` is V8's list of the code that it has generated. Native code, which
 * includes V8's built-in functions, appears under its own name and also, with `→`, under the function that called it.
 */
export function instructionsByFunction(dump: string, perfMap: string): Profile {
  const generatedAt = generatedCode(perfMap)
  const profile: Record<string, number> = {}
  const add = (name: string, cost: number) => {
    profile[name] = (profile[name] ?? 0) + cost
  }
  let native = ''
  let callee = ''
  let isCall = false
  for (const line of dump.split('\n')) {
    if (line.startsWith('fn=')) native = line.slice(3).replace(/[('].*/, '')
    else if (line.startsWith('cfn=')) callee = line.slice(4).replace(/[('].*/, '')
    else if (line.startsWith('calls=')) isCall = true
    else if (line.startsWith('0x')) {
      const [address, cost] = line.split(' ').map(Number) as [number, number]
      const generated = native.startsWith('0x') ? generatedAt(address) : null
      if (!isCall) add(generated ?? native, cost)
      else if (generated !== null && !/^0x|Call|Interpreter|Construct|Prologue/.test(callee))
        add(`${generated} → ${callee}`, cost)
      isCall = false
    }
  }
  return profile
}

function generatedCode(perfMap: string): (address: number) => string | null {
  const entries = [...perfMap.matchAll(/^(?:0x)?([\da-f]+) ([\da-f]+) (.*)$/gm)]
  // A later entry replaces an earlier one at the same address.
  const byStart = new Map(entries.map(entry => [Number.parseInt(entry[1]!, 16), entry]))
  const starts = [...byStart.keys()].sort((a, b) => a - b)
  return address => {
    const start = starts[firstWhere(0, starts.length, i => starts[i]! > address) - 1]
    const entry = byStart.get(start ?? 0)
    if (entry === undefined || address >= start! + Number.parseInt(entry[2]!, 16)) return null
    return shortPath(entry[3]!.replace(/^\w+:[*~^+]?/, '')).replace(/:\d+$/, '')
  }
}
