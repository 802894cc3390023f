import "./style.css";

document.querySelector("h1").textContent = `page ${import.meta.env.VITE_VERSION}`;
window.openCart = async () => (await import("./cart.js")).showCart();
