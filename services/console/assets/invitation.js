// The gateway's pages for invitation links: moves the link's secret from the address into the form, and copies the new token.
{
  const input = document.querySelector("input#invitation");
  const readLink = () => {
    if (!(input instanceof HTMLInputElement) || !location.hash) return;
    input.value = `${location.origin}${location.pathname}${location.hash}`;
    document.getElementById("link")?.toggleAttribute("hidden", true);
    // Keeps the secret off the screen and out of bookmarks.
    history.replaceState(null, "", location.pathname);
  };
  readLink();
  addEventListener("hashchange", readLink);

  const copy = document.getElementById("copy");
  copy?.addEventListener("click", async () => {
    const token = document.querySelector("textarea");
    token?.select();
    try {
      await navigator.clipboard.writeText(token?.value ?? "");
      copy.textContent = "Copied";
    } catch {
      copy.textContent = "Can't copy here";
    }
  });
}
