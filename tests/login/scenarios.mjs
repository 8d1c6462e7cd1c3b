/// Runs the functions whose names contain one of `words`, or all of them, and throws at the end if one has failed.
/// They share their servers, so the first failure may have caused the others.
export async function runScenarios(scenarios, words) {
  const failed = [];
  for (const [name, scenario] of Object.entries(scenarios)) {
    if (words.length && !words.some((word) => name.includes(word))) continue;
    const start = Date.now();
    try {
      await scenario();
    } catch (error) {
      console.log(`FAILED: ${name}`, error);
      failed.push(name);
      continue;
    }
    console.log(`ok: ${name} (${((Date.now() - start) / 1000).toFixed(1)} s)`);
  }
  if (failed.length) throw new Error(`these scenarios failed:\n${failed.join('\n')}`);
}
