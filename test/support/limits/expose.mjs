/**
 * Lets tests change the limits of the source, which are constants in production. The bundlers of the tests and of the simulator
 * pass each source file through `exposeLimits`, so a new limit needs neither an export nor an entry in a list.
 */

/** A table such as `sweepLimits`. */
const tables = /^(?:export )?const (limits|\w+Limits)(?:: [^=\n]+)? = \{/gm
/** A number such as `rowsMax`, `chunkBytes` or `rowsPerIncrement`. */
const numbers =
  /^(export )?const (\w+Max|(?:batch|cache|chunk|increment|page|step|window)[A-Z]\w*|\w+Per[A-Z]\w*)(?= = \d[\d_ *]*$)/gm

/** Returns the source with code that registers its limits for shrink.ts. `file` is relative to `src`. No line or column moves. */
export function exposeLimits(file, source) {
  const exposed = [...source.matchAll(tables)].map(([, name]) => name)
  const changeable = source.replace(numbers, (_, exported = '', name) => {
    exposed.push(`get ${name}() { return ${name} }`, `set ${name}(given) { ${name} = given }`)
    return `${exported}let   ${name}`
  })
  if (exposed.length === 0) return source
  const module = JSON.stringify(file.replaceAll('\\', '/').replace(/\.ts$/, ''))
  return `${changeable};(globalThis.exposedLimits ??= new Map()).set(${module}, { ${exposed.join(', ')} })\n`
}
