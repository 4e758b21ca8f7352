/** The `bit` library (https://bitop.luajit.org/api.html): operations on signed 32-bit integers. */
import { costs } from './budget.ts'
import type { HostFunction, Library, Lua } from './lua.ts'

const view = new DataView(new ArrayBuffer(8))

/** Adding 2^52 + 2^51 leaves the rounded integer in the low bits of the double. */
function bitsAt(lua: Lua, index: number): number {
  const value = lua.number(index)
  if (Number.isNaN(value)) return 0
  view.setFloat64(0, value + 6_755_399_441_055_744)
  return view.getInt32(4)
}

const returning =
  (compute: (bits: number, lua: Lua) => number): HostFunction =>
  lua => {
    lua.pushNumber(compute(bitsAt(lua, 1), lua) | 0)
    return 1
  }

const folding = (combine: (a: number, b: number) => number) =>
  returning((bits, lua) => {
    lua.spend(costs.value * lua.top)
    for (let index = lua.top; index > 1; index--) bits = combine(bits, bitsAt(lua, index))
    return bits
  })

const shifting = (shift: (bits: number, by: number) => number) =>
  returning((bits, lua) => shift(bits, bitsAt(lua, 2) & 31))

export const bit: Library = {
  tobit: returning(bits => bits),
  bnot: returning(bits => ~bits),
  band: folding((a, b) => a & b),
  bor: folding((a, b) => a | b),
  bxor: folding((a, b) => a ^ b),
  lshift: shifting((bits, by) => bits << by),
  rshift: shifting((bits, by) => bits >>> by),
  arshift: shifting((bits, by) => bits >> by),
  rol: shifting((bits, by) => (bits << by) | (bits >>> -by)),
  ror: shifting((bits, by) => (bits >>> by) | (bits << -by)),
  bswap: returning(bits => (bits << 24) | ((bits & 0xff00) << 8) | ((bits >>> 8) & 0xff00) | (bits >>> 24)),
  tohex(lua) {
    const digits = (bitsAt(lua, 1) >>> 0).toString(16).padStart(8, '0')
    const count = lua.top < 2 ? 8 : bitsAt(lua, 2)
    const shown = digits.slice(Math.max(0, 8 - Math.abs(count)))
    lua.pushText(count < 0 ? shown.toUpperCase() : shown)
    return 1
  },
}
