/**
 * `npm run fuzz -- --inputs 1000000` feeds bad input to every decoder, from one seed. It prints one line per family and
 * then `N inputs, F findings`, and exits with status 1 if there is a finding. Each finding says how to reproduce it.
 */
import { parseCommandLine, usage } from '../command-line.ts'
import { families } from './families.ts'
import { type Family, type FuzzStats, runFamily } from './family.ts'
import { Heartbeat } from './watchdog.ts'

const help = `Usage: npm run fuzz -- [--inputs N] [--seed S] [--family NAME]… [--only NUMBER]

  --inputs N     total inputs, divided among the families by their cost (default 100000)
  --seed S       random seed (default: the current time)
  --family NAME  run only this family, with N inputs of its own; can be repeated
  --only NUMBER  run only this input of one family
  --list         list the families

A finding is an undocumented exception, an input that exceeds its time limit, or memory allocated or retained beyond a
limit (test/fuzz/family.ts).`

const values = parseCommandLine(help, {
  inputs: { type: 'string', default: '100000' },
  seed: { type: 'string' },
  family: { type: 'string', multiple: true },
  only: { type: 'string' },
  list: { type: 'boolean', default: false },
})

const mib = (bytes: number) => (bytes / 2 ** 20).toFixed(1).padStart(7)

function line({
  family,
  inputs,
  taken,
  rejected,
  seconds,
  slowestMs,
  peakBytes,
  heldBytes,
}: FuzzStats): string {
  const counts = [inputs, taken, rejected].map(each => String(each).padStart(8)).join(' ')
  const each = ((seconds * 1e6) / inputs).toFixed(0).padStart(7)
  return `${family.padEnd(18)} ${counts} ${each} ${slowestMs.toFixed(0).padStart(6)} ${mib(peakBytes)} ${mib(heldBytes)}`
}

async function main(): Promise<number> {
  if (values.list) {
    for (const { name, rejects, awaits } of families)
      console.log(`${name.padEnd(18)} ${rejects}${awaits === undefined ? '' : `; KNOWN FAULT: ${awaits}`}`)
    return 0
  }
  const unknown = values.family?.find(name => !families.some(each => each.name === name))
  const chosen = families.filter(each =>
    values.family === undefined ? each.awaits === undefined : values.family.includes(each.name),
  )
  const numbers = [values.inputs, values.seed ?? '0', values.only ?? '0'].map(Number)
  if (unknown !== undefined) usage(`unknown family ${unknown}: see --list`)
  if (!numbers.every(each => Number.isSafeInteger(each) && each >= 0))
    usage('--inputs, --seed and --only must be integers')
  if (values.only !== undefined && chosen.length !== 1) usage('--only needs one --family')
  const seed = values.seed === undefined ? Date.now() % 2 ** 31 : Number(values.seed)
  console.log(`seed ${seed}`)
  console.log('family               inputs    taken rejected  µs/in   slow   peak+   held+   (ms, MiB)')
  const shares = chosen.reduce((sum, each) => sum + each.share, 0)
  const inputsOfShare = Math.ceil(Number(values.inputs) / shares)
  const heartbeat = new Heartbeat()
  const all: FuzzStats[] = []
  const run = async (family: Family) => {
    const only = values.only === undefined ? {} : { only: Number(values.only) }
    const stats = await runFamily(family, { seed, inputs: inputsOfShare, heartbeat, ...only })
    all.push(stats)
    console.log(line(stats))
    for (const finding of stats.findings) console.log(`  FINDING ${finding}`)
  }
  for (const family of chosen) await run(family)
  for (const { name, awaits } of families)
    if (values.family === undefined && awaits !== undefined)
      console.log(`${name.padEnd(18)} skipped: ${awaits}`)
  await heartbeat.stop()
  const inputs = all.reduce((sum, each) => sum + each.inputs, 0)
  const findings = all.reduce((sum, each) => sum + each.findings.length, 0)
  console.log(`${inputs} inputs, ${findings} findings`)
  return findings > 0 ? 1 : 0
}

process.exitCode = await main()
