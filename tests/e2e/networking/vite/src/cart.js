export function showCart() {
  return (document.querySelector("p").textContent = `cart ${import.meta.env.VITE_VERSION}`);
}
